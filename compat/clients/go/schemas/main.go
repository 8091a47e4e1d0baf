// A client with franz-go's package sr. The arguments and the output are described in
// ottla_compat/schemas/test_clients.py.
package main

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/hamba/avro/v2"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

type user struct {
	Name    string `avro:"name" json:"name"`
	Address struct {
		City string `avro:"city" json:"city"`
	} `avro:"address" json:"address"`
	Age int `avro:"age" json:"age,omitempty"`
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// codec returns the options of a serde for the schema `id`, made only of what the registry returns.
func codec(ctx context.Context, registry *sr.Client, id int) []sr.EncodingOpt {
	ctx = sr.WithParams(ctx, sr.Format("serialized"))
	schema := must(registry.SchemaByID(ctx, id))
	reference := schema.References[0]
	address := must(registry.SchemaByVersion(ctx, reference.Subject, reference.Version)).Schema
	encode, decode := json.Marshal, json.Unmarshal
	var options []sr.EncodingOpt
	switch schema.Type {
	case sr.TypeAvro:
		cache := &avro.SchemaCache{}
		must(avro.ParseWithCache(address.Schema, "", cache))
		parsed := must(avro.ParseWithCache(schema.Schema, "", cache))
		encode = func(value any) ([]byte, error) { return avro.Marshal(parsed, value) }
		decode = func(bytes []byte, value any) error { return avro.Unmarshal(parsed, bytes, value) }
	case sr.TypeProtobuf:
		set := &descriptorpb.FileDescriptorSet{}
		for name, text := range map[string]string{reference.Name: address.Schema, "user.proto": schema.Schema} {
			file := &descriptorpb.FileDescriptorProto{}
			check(proto.Unmarshal(must(base64.StdEncoding.DecodeString(text)), file))
			file.Name = &name
			set.File = append(set.File, file)
		}
		descriptor := must(must(protodesc.NewFiles(set)).FindDescriptorByName("shop.User"))
		message := dynamicpb.NewMessage(descriptor.(protoreflect.MessageDescriptor))
		encode = func(value any) ([]byte, error) {
			check(protojson.Unmarshal(must(json.Marshal(value)), message))
			return proto.Marshal(message)
		}
		decode = func(bytes []byte, value any) error {
			check(proto.Unmarshal(bytes, message))
			return json.Unmarshal(must(protojson.Marshal(message)), value)
		}
		options = append(options, sr.Index(0))
	}
	return append(options, sr.EncodeFn(encode), sr.DecodeFn(decode))
}

func main() {
	broker, url, files, topic, extension, users := os.Args[1], os.Args[2], os.Args[3], os.Args[4], os.Args[5], os.Args[6:]
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	registry := must(sr.NewClient(sr.URLs(url)))
	kafka := must(kgo.NewClient(kgo.SeedBrokers(broker), kgo.ConsumeTopics(topic), kgo.DefaultProduceTopic(topic)))
	kind := map[string]sr.SchemaType{"avsc": sr.TypeAvro, "proto": sr.TypeProtobuf, "json": sr.TypeJSON}[extension]
	read := func(name string) string { return string(must(os.ReadFile(files + "/" + name + "." + extension))) }
	reference := sr.SchemaReference{Name: "address." + extension, Subject: "address." + extension, Version: 1}
	if kind == sr.TypeAvro {
		reference.Name = "shop.Address"
	}
	must(registry.CreateSchema(ctx, reference.Subject, sr.Schema{Schema: read("address"), Type: kind}))
	var serde sr.Serde
	for index, text := range users {
		schema := sr.Schema{Schema: read(fmt.Sprint("user", index+1)), Type: kind, References: []sr.SchemaReference{reference}}
		id := must(registry.CreateSchema(ctx, topic+"-value", schema)).ID
		serde.Register(id, user{}, codec(ctx, registry, id)...)
		var value user
		check(json.Unmarshal([]byte(text), &value))
		check(kafka.ProduceSync(ctx, kgo.SliceRecord(serde.MustEncode(value))).FirstErr())
	}
	for count := 0; count < len(users); {
		fetches := kafka.PollFetches(ctx)
		check(fetches.Err())
		for _, record := range fetches.Records() {
			var value user
			check(serde.Decode(record.Value, &value))
			fmt.Println(string(must(json.Marshal(value))))
			count++
		}
	}
}
