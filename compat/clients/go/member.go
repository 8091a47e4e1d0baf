package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"sort"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"
)

// member runs a group member until standard input is closed, and prints its assignment as JSON whenever it
// changes.
func member(broker, group, protocol string, topics []string) error {
	var mutex sync.Mutex
	assigned := map[string]bool{}
	changed := func(is bool) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(_ context.Context, _ *kgo.Client, partitions map[string][]int32) {
			mutex.Lock()
			defer mutex.Unlock()
			for topic, numbers := range partitions {
				for _, number := range numbers {
					if name := fmt.Sprintf("%s-%d", topic, number); is {
						assigned[name] = true
					} else {
						delete(assigned, name)
					}
				}
			}
			all := []string{}
			for name := range assigned {
				all = append(all, name)
			}
			sort.Strings(all)
			printJSON(all)
		}
	}
	revoked := func(ctx context.Context, client *kgo.Client, partitions map[string][]int32) {
		fail(client.CommitUncommittedOffsets(ctx))
		changed(false)(ctx, client, partitions)
	}
	options := []kgo.Opt{
		kgo.SeedBrokers(broker), kgo.ConsumerGroup(group), kgo.ConsumeTopics(topics...),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.OnPartitionsAssigned(changed(true)), kgo.OnPartitionsRevoked(revoked), kgo.OnPartitionsLost(changed(false)),
	}
	if protocol == "consumer" {
		options = append(options, kgo.ServerSideBalancer(), kgo.Balancers(kgo.StickyBalancer()))
	} else {
		options = append(options, kgo.Balancers(kgo.RangeBalancer()))
	}
	client, err := kgo.NewClient(options...)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		io.Copy(io.Discard, os.Stdin)
		cancel()
	}()
	read := 0
	for ctx.Err() == nil {
		read += client.PollFetches(ctx).NumRecords()
	}
	client.Close()
	printJSON(map[string]int{"read": read})
	return nil
}

func printJSON(what any) {
	line, err := json.Marshal(what)
	fail(err)
	fmt.Println(string(line))
}
