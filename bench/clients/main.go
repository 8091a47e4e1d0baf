// Command clients runs the loads of the benchmark that need a real client, which is franz-go. Each run prints one
// line of JSON.
package main

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const usage = `usage: clients COMMAND --broker HOST:PORT --topic T [--pid BROKER] [options]
  fill          --records N --keys K --codec C --batch-bytes B   write JSON records to partition 0
  configure     --config KEY=VALUE                               set a config of the topic
  commits       --clients N --seconds S                          N groups commit the offsets of four partitions
  transactions  --clients N --seconds S                          N producers commit transactions of two partitions
  share         --clients N --seconds S --records R              a new share group receives up to R records`

// options are those of the command line. Each command uses some of them.
type options struct {
	broker, topic, codec, config string
	records, keys, batchBytes    int
	clientCount, pid             int
	duration                     time.Duration
}

// ctx ends every request of a run that hangs.
var ctx context.Context

func main() {
	log.SetFlags(0)
	commands := map[string]func(options){
		"fill": fill, "configure": configure, "commits": commits, "transactions": transactions, "share": share,
	}
	if len(os.Args) < 2 || commands[os.Args[1]] == nil {
		log.Fatal(usage)
	}

	var cancel context.CancelFunc
	ctx, cancel = context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()

	commands[os.Args[1]](parseOptions(os.Args[2:]))
}

func parseOptions(arguments []string) options {
	var parsed options
	flags := flag.NewFlagSet("clients", flag.ExitOnError)
	flags.StringVar(&parsed.broker, "broker", "", "address of a broker")
	flags.StringVar(&parsed.topic, "topic", "", "an existing topic")
	flags.StringVar(&parsed.codec, "codec", "none", "none, gzip, snappy, lz4 or zstd")
	flags.StringVar(&parsed.config, "config", "", "KEY=VALUE")
	flags.IntVar(&parsed.records, "records", 1, "number of records")
	flags.IntVar(&parsed.keys, "keys", 1, "number of distinct keys")
	flags.IntVar(&parsed.batchBytes, "batch-bytes", 1_000_000, "maximum size of a batch before compression")
	flags.IntVar(&parsed.clientCount, "clients", 1, "number of clients")
	flags.IntVar(&parsed.pid, "pid", 0, "process id of the broker, whose CPU time is measured")
	seconds := flags.Float64("seconds", 2, "duration of the measurement")

	check(flags.Parse(arguments))
	parsed.duration = time.Duration(*seconds * float64(time.Second))
	return parsed
}

// connect creates a client that notices a new leader or coordinator quickly.
func connect(given options, more ...kgo.Opt) *kgo.Client {
	common := []kgo.Opt{
		kgo.SeedBrokers(given.broker),
		kgo.MetadataMinAge(100 * time.Millisecond),
		kgo.DefaultProduceTopic(given.topic),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
	}
	client, err := kgo.NewClient(append(common, more...)...)
	check(err)
	return client
}

func configure(given options) {
	setConfig(given, kmsg.ConfigResourceTypeTopic, given.topic, given.config)
	fmt.Println("{}")
}

// setConfig sets one config, given as KEY=VALUE, of a topic or a group.
func setConfig(given options, kind kmsg.ConfigResourceType, name, config string) {
	key, value, _ := strings.Cut(config, "=")
	request := kmsg.NewPtrIncrementalAlterConfigsRequest()
	request.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kind,
		ResourceName: name,
		Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: key, Value: &value}},
	}}

	client := connect(given)
	defer client.Close()
	response, err := request.RequestWith(ctx, client)
	check(err)
	check(kerr.ErrorForCode(response.Resources[0].ErrorCode))
}

// uniqueName returns a group id or a transactional id that no earlier run has used.
func uniqueName() string {
	return fmt.Sprintf("bench-%d", time.Now().UnixNano())
}

// measurement is the wall-clock time and the broker's CPU time since a starting point.
type measurement struct {
	pid       int
	started   time.Time
	cpuBefore float64
}

func startMeasurement(given options) measurement {
	return measurement{pid: given.pid, started: time.Now(), cpuBefore: cpuSeconds(given.pid)}
}

func (m measurement) elapsed() time.Duration {
	return time.Since(m.started)
}

// report prints the number of operations, their rate under the name of the figure, and the broker's CPU time.
func (m measurement) report(figure string, count int64) {
	rate := float64(count) / m.elapsed().Seconds()
	cpu := cpuSeconds(m.pid) - m.cpuBefore
	fmt.Printf("{\"operations\":%d,%q:%.0f,\"broker_cpu_s\":%.2f}\n", count, figure, rate, cpu)
}

// cpuSeconds returns the user and system time of a process, or 0 for the process id 0.
func cpuSeconds(pid int) float64 {
	if pid == 0 {
		return 0
	}
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	check(err)

	// The two times are the 12th and 13th field after the name, in hundredths of a second.
	afterName := string(stat[bytes.LastIndexByte(stat, ')')+1:])
	var user, system float64
	_, err = fmt.Sscan(strings.Join(strings.Fields(afterName)[11:13], " "), &user, &system)
	check(err)
	return (user + system) / 100
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
