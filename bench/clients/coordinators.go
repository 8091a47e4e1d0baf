package main

import (
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// committedPartitionCount is the number of partitions in each offset commit.
const committedPartitionCount = 4

// commits measures groups without members, each of which has one OffsetCommit request in flight.
func commits(given options) {
	repeat(given, func() func() {
		client := connect(given)
		request := kmsg.NewPtrOffsetCommitRequest()
		request.Group = uniqueName()
		topic := kmsg.OffsetCommitRequestTopic{Topic: given.topic, TopicID: topicID(client, given.topic)}
		for index := range int32(committedPartitionCount) {
			partition := kmsg.NewOffsetCommitRequestTopicPartition()
			partition.Partition = index
			topic.Partitions = append(topic.Partitions, partition)
		}
		request.Topics = append(request.Topics, topic)

		return func() {
			for index := range topic.Partitions {
				topic.Partitions[index].Offset++
			}

			response, err := request.RequestWith(ctx, client)
			check(err)
			for _, partition := range response.Topics[0].Partitions {
				check(kerr.ErrorForCode(partition.ErrorCode))
			}
		}
	})
}

func topicID(client *kgo.Client, topic string) [16]byte {
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
	response, err := request.RequestWith(ctx, client)
	check(err)
	return response.Topics[0].TopicID
}

// transactions measures producers that write one record to each of two partitions, and commit.
func transactions(given options) {
	repeat(given, func() func() {
		client := connect(given,
			kgo.TransactionalID(uniqueName()),
			kgo.ProducerLinger(0),
			kgo.ProducerBatchCompression(kgo.NoCompression()),
		)
		value := make([]byte, 100)

		return func() {
			check(client.BeginTransaction())
			first := &kgo.Record{Partition: 0, Value: value}
			second := &kgo.Record{Partition: 1, Value: value}
			check(client.ProduceSync(ctx, first, second).FirstErr())
			check(client.EndTransaction(ctx, kgo.TryCommit))
		}
	})
}

// repeat creates one operation for each client, and reports how often they complete, all running at once.
func repeat(given options, newOperation func() func()) {
	// The first call finds the coordinator and opens the connections, so it is not measured.
	operations := make([]func(), given.clientCount)
	for index := range operations {
		operations[index] = newOperation()
		operations[index]()
	}

	var count atomic.Int64
	var running sync.WaitGroup
	measured := startMeasurement(given)
	for _, operation := range operations {
		running.Go(func() {
			for measured.elapsed() < given.duration {
				operation()
				count.Add(1)
			}
		})
	}
	running.Wait()
	measured.report("requests_per_s", count.Load())
}

// share measures a share group with the client's defaults, in which a poll accepts the records of the one before.
// The time counts from the first record, because the members wait for their assignment before that.
func share(given options) {
	group := uniqueName()
	setConfig(given, kmsg.ConfigResourceTypeGroupConfig, group, "share.auto.offset.reset=earliest")

	counts := make(chan int64)
	for range given.clientCount {
		client := connect(given, kgo.ShareGroup(group), kgo.ConsumeTopics(given.topic))
		go func() {
			for {
				fetches := client.PollFetches(ctx)
				check(fetches.Err())
				if !fetches.Empty() {
					counts <- int64(fetches.NumRecords())
				}
			}
		}()
	}

	firstCount := <-counts
	measured := startMeasurement(given)
	var count int64
	for firstCount+count < int64(given.records) && measured.elapsed() < given.duration {
		count += <-counts
	}
	measured.report("records_per_s", count)
}
