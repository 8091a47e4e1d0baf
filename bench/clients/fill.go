package main

import (
	"encoding/json"
	"fmt"
	"log"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// recordsPerFlush is below the number of records that the client buffers by default.
const recordsPerFlush = 5000

var codecs = map[string]kgo.CompressionCodec{
	"none":   kgo.NoCompression(),
	"gzip":   kgo.GzipCompression(),
	"snappy": kgo.SnappyCompression(),
	"lz4":    kgo.Lz4Compression(),
	"zstd":   kgo.ZstdCompression(),
}

// order is the value of a record. As JSON it has about 250 bytes, and a batch compresses to a third or less.
type order struct {
	ID        string  `json:"order_id"`
	Customer  int     `json:"customer_id"`
	Status    string  `json:"status"`
	Item      string  `json:"item"`
	Quantity  int     `json:"quantity"`
	Price     float64 `json:"unit_price"`
	Warehouse string  `json:"warehouse"`
	Source    string  `json:"source"`
	PlacedAt  string  `json:"placed_at"`
}

func randomOrder(random *rand.Rand) order {
	statuses := []string{"placed", "paid", "shipped", "returned"}
	warehouses := []string{"Rotterdam", "Memphis", "Singapore", "Santos"}
	placedAt := time.Unix(1_800_000_000+random.Int64N(3600), 0).UTC()

	return order{
		ID:        fmt.Sprintf("%016x", random.Uint64()),
		Customer:  random.IntN(1_000_000),
		Status:    statuses[random.IntN(len(statuses))],
		Item:      fmt.Sprintf("catalog/items/%d", random.IntN(10_000)),
		Quantity:  1 + random.IntN(5),
		Price:     float64(random.IntN(20_000)) / 100,
		Warehouse: warehouses[random.IntN(len(warehouses))],
		Source:    fmt.Sprintf("storefront-service/4.%d.0 (linux; amd64)", random.IntN(8)),
		PlacedAt:  placedAt.Format(time.RFC3339),
	}
}

// fill writes the same records in every run. Their keys repeat in a cycle.
func fill(given options) {
	codec, isKnown := codecs[given.codec]
	if !isKnown {
		log.Fatalf("unknown codec %q", given.codec)
	}

	// The batches have no producer id, so that the load generator can send one of them again and again. They wait
	// for a flush, so their boundaries rarely depend on timing.
	client := connect(given,
		kgo.ProducerBatchCompression(codec),
		kgo.ProducerBatchMaxBytes(int32(given.batchBytes)),
		kgo.DisableIdempotentWrite(),
		kgo.RequiredAcks(kgo.LeaderAck()),
		kgo.ManualFlushing(),
	)
	defer client.Close()

	random := rand.New(rand.NewPCG(1, 2))
	now := time.Now()
	for index := range given.records {
		value, err := json.Marshal(randomOrder(random))
		check(err)

		record := &kgo.Record{Key: fmt.Appendf(nil, "key-%d", index%given.keys), Value: value, Timestamp: now}
		client.Produce(ctx, record, func(_ *kgo.Record, err error) { check(err) })
		if (index+1)%recordsPerFlush == 0 {
			check(client.Flush(ctx))
		}
	}
	check(client.Flush(ctx))
	fmt.Println("{}")
}
