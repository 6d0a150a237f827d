// Loads NATS KV through its own client. The first run against a cluster creates the bucket and its keys.
package main

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"trivet/bench/load"
)

const bucket = "bench"

var ctx = context.Background()

func main() {
	job := load.ReadJob()
	connection, err := nats.Connect(strings.Join(job.Target.Endpoints, ","))
	load.Must(err)
	defer connection.Close()
	streams, err := jetstream.New(connection)
	load.Must(err)
	kv, err := open(streams, job)
	// An election after a start or a pause must not count against NATS.
	for start := time.Now(); err != nil && time.Since(start) < time.Minute; kv, err = open(streams, job) {
		time.Sleep(100 * time.Millisecond)
	}
	load.Must(err)
	job.Run(load.Operations{
		"set": func(key string, value []byte) error {
			_, err := kv.Put(ctx, key, value)
			return err
		},
		// A bucket allows direct gets: any replica answers from its own state.
		"stale get": func(key string, _ []byte) error {
			_, err := kv.Get(ctx, key)
			return err
		},
	})
}

// Succeeds only if the bucket takes writes.
func open(streams jetstream.JetStream, job load.Job) (jetstream.KeyValue, error) {
	kv, err := streams.KeyValue(ctx, bucket)
	if errors.Is(err, jetstream.ErrBucketNotFound) {
		config := jetstream.KeyValueConfig{Bucket: bucket, Replicas: len(job.Target.Endpoints), Storage: jetstream.FileStorage}
		kv, err = streams.CreateKeyValue(ctx, config)
	}
	if err != nil {
		return nil, err
	}
	revision, err := kv.Put(ctx, load.KeyName(0), make([]byte, job.ValueBytes))
	if err == nil && revision < uint64(job.Keys) {
		fill(kv, job)
	}
	return kv, err
}

func fill(kv jetstream.KeyValue, job load.Job) {
	const callers = 256
	var running sync.WaitGroup
	for caller := range callers {
		running.Go(func() {
			for number := caller; number < job.Keys; number += callers {
				_, err := kv.Put(ctx, load.KeyName(number), make([]byte, job.ValueBytes))
				load.Must(err)
			}
		})
	}
	running.Wait()
}
