package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"io"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// job is one line of input. ottla_compat/security/drivers.py describes the fields and the results.
type job struct {
	Action, Address, Ca, Certificate, Mechanism, Username, Password, Jwt, Topic, Group, Value string

	IsToken         bool   `json:"is_token"`
	ClientID        string `json:"client_id"`
	TransactionalID string `json:"transactional_id"`
	Count           int
	PauseMs         int `json:"pause_ms"`
}

type throttleHook struct{ isThrottled atomic.Bool }

func (hook *throttleHook) OnBrokerThrottle(kgo.BrokerMetadata, time.Duration, bool) {
	hook.isThrottled.Store(true)
}

// security runs the jobs on standard input, and prints one result for each.
func security() error {
	jobs, results := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var next job
		if err := jobs.Decode(&next); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		result, err := next.run()
		var kafkaError *kerr.Error
		if errors.As(err, &kafkaError) {
			result = kafkaError.Message
		} else if err != nil && strings.Contains(err.Error(), "tls: ") {
			result = "TLS_FAILED"
		} else if err != nil && strings.Contains(err.Error(), "unexpected data in oauth response") {
			// franz-go disconnects at the error challenge, before the broker sends the error code.
			result = kerr.SaslAuthenticationFailed.Message
		} else if err != nil {
			result = err.Error()
		}
		if err := results.Encode(result); err != nil {
			return err
		}
	}
}

func (j job) run() (any, error) {
	options, err := j.options()
	if err != nil {
		return nil, err
	}
	hook := &throttleHook{}
	client, err := kgo.NewClient(append(options, kgo.WithHooks(hook))...)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 60*time.Second)
	defer cancel()
	// Producers and consumers retry a failed connection silently.
	if err := client.Ping(ctx); err != nil {
		return nil, err
	}
	switch j.Action {
	case "produce":
		if err := j.produce(ctx, client); err != nil || !hook.isThrottled.Load() {
			return "ok", err
		}
		return "throttled", nil
	case "consume":
		return j.consume(ctx, client)
	case "create_topic":
		request := kmsg.NewPtrCreateTopicsRequest()
		request.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: j.Topic, NumPartitions: 1, ReplicationFactor: 1}}
		response, err := request.RequestWith(ctx, client)
		if err != nil {
			return nil, err
		}
		return "ok", kerr.ErrorForCode(response.Topics[0].ErrorCode)
	default:
		response, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, client)
		if err != nil {
			return nil, err
		}
		names := []string{}
		for _, topic := range response.Topics {
			names = append(names, *topic.Topic)
		}
		return names, nil
	}
}

func (j job) options() ([]kgo.Opt, error) {
	options := []kgo.Opt{
		kgo.SeedBrokers(j.Address), kgo.ClientID(j.ClientID), kgo.ProducerBatchCompression(kgo.NoCompression()),
	}
	if j.Ca != "" {
		roots, err := os.ReadFile(j.Ca)
		if err != nil {
			return nil, err
		}
		config := &tls.Config{RootCAs: x509.NewCertPool()}
		config.RootCAs.AppendCertsFromPEM(roots)
		if j.Certificate != "" {
			pair, err := tls.LoadX509KeyPair(j.Certificate, j.Certificate)
			if err != nil {
				return nil, err
			}
			config.Certificates = []tls.Certificate{pair}
		}
		options = append(options, kgo.DialTLSConfig(config))
	}
	credential := scram.Auth{User: j.Username, Pass: j.Password, IsToken: j.IsToken}
	mechanisms := map[string]sasl.Mechanism{
		"PLAIN":         plain.Auth{User: j.Username, Pass: j.Password}.AsMechanism(),
		"SCRAM-SHA-256": credential.AsSha256Mechanism(),
		"SCRAM-SHA-512": credential.AsSha512Mechanism(),
		"OAUTHBEARER":   oauth.Auth{Token: j.Jwt}.AsMechanism(),
	}
	if j.Mechanism != "" {
		options = append(options, kgo.SASL(mechanisms[j.Mechanism]))
	}
	if j.Action == "consume" {
		options = append(options, kgo.ConsumerGroup(j.Group), kgo.ConsumeTopics(j.Topic),
			kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(100*time.Millisecond))
	}
	if j.TransactionalID != "" {
		return append(options, kgo.TransactionalID(j.TransactionalID)), nil
	}
	return append(options, kgo.DisableIdempotentWrite(), kgo.RecordRetries(0)), nil
}

func (j job) produce(ctx context.Context, client *kgo.Client) error {
	if j.TransactionalID != "" {
		if err := client.BeginTransaction(); err != nil {
			return err
		}
	}
	for range j.Count {
		time.Sleep(time.Duration(j.PauseMs) * time.Millisecond)
		if err := client.ProduceSync(ctx, &kgo.Record{Topic: j.Topic, Value: []byte(j.Value)}).FirstErr(); err != nil {
			return err
		}
	}
	if j.TransactionalID != "" {
		return client.EndTransaction(ctx, kgo.TryCommit)
	}
	return nil
}

func (j job) consume(ctx context.Context, client *kgo.Client) ([]string, error) {
	var values []string
	for len(values) < j.Count {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return nil, err
		}
		fetches.EachRecord(func(record *kgo.Record) { values = append(values, string(record.Value)) })
	}
	return values, client.CommitUncommittedOffsets(ctx)
}
