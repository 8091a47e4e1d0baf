package main

import (
	"context"
	"errors"
	"fmt"
	"sort"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// transactions runs the transaction scenarios on existing topics, and prints one line per observation.
func transactions(broker, source, target string) error {
	report := func(what string, seen any) { fmt.Printf("franz-go %s: %v\n", what, seen) }
	id := kgo.TransactionalID("franz-go-" + target)
	options := []kgo.Opt{
		kgo.SeedBrokers(broker), id, kgo.TransactionTimeout(30 * time.Second),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.DefaultProduceTopic(target),
	}
	ctx, cancel := context.WithTimeout(context.Background(), 60*time.Second)
	defer cancel()
	writer, err := kgo.NewClient(options...)
	if err != nil {
		return err
	}
	for round, end := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort, kgo.TryCommit} {
		if err := writer.BeginTransaction(); err != nil {
			return err
		}
		for value := range 3 {
			record := kgo.StringRecord(fmt.Sprintf("%d-%d", round, value))
			if err := writer.ProduceSync(ctx, record).FirstErr(); err != nil {
				return err
			}
		}
		report(fmt.Sprintf("end %d", round), writer.EndTransaction(ctx, end))
	}
	seen, err := values(ctx, broker, target, 6)
	if err != nil {
		return err
	}
	report("committed", seen)

	// A second client with the same transactional ID fences the first.
	if err := writer.BeginTransaction(); err != nil {
		return err
	}
	if err := writer.ProduceSync(ctx, kgo.StringRecord("lost")).FirstErr(); err != nil {
		return err
	}
	second, err := kgo.NewClient(options...)
	if err != nil {
		return err
	}
	if err := second.BeginTransaction(); err != nil {
		return err
	}
	if err := second.ProduceSync(ctx, kgo.StringRecord("second")).FirstErr(); err != nil {
		return err
	}
	report("end of the second", second.EndTransaction(ctx, kgo.TryCommit))
	var fenced *kerr.Error
	if errors.As(writer.EndTransaction(ctx, kgo.TryCommit), &fenced) {
		report("end of the first", fenced.Message)
	}
	writer.Close()
	second.Close()

	// Exactly-once consume-transform-produce with franz-go's GroupTransactSession.
	session, err := kgo.NewGroupTransactSession(
		kgo.SeedBrokers(broker), kgo.TransactionalID("franz-go-session-"+target), kgo.ConsumerGroup("franz-go-"+target),
		kgo.ConsumeTopics(source), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.DefaultProduceTopic(target),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.TransactionTimeout(30*time.Second), kgo.RequireStableFetchOffsets(),
	)
	if err != nil {
		return err
	}
	taken := 0
	for taken < 20 {
		fetches := session.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		if fetches.NumRecords() == 0 {
			continue
		}
		if err := session.Begin(); err != nil {
			return err
		}
		for _, record := range fetches.Records() {
			session.Produce(ctx, kgo.StringRecord("x"+string(record.Value)), nil)
			taken++
		}
		committed, err := session.End(ctx, kgo.TryCommit)
		if err != nil || !committed {
			return fmt.Errorf("the session did not commit: %v", err)
		}
	}
	session.Close()
	seen, err = values(ctx, broker, target, 27)
	if err != nil {
		return err
	}
	report("committed", seen)
	return nil
}

// values returns the first `count` committed values of a topic, sorted.
func values(ctx context.Context, broker, topic string, count int) ([]string, error) {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(broker), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.ConsumeTopics(topic),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
	)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	var all []string
	for len(all) < count {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return nil, err
		}
		fetches.EachRecord(func(record *kgo.Record) { all = append(all, string(record.Value)) })
	}
	sort.Strings(all)
	return all, nil
}
