// Loads etcd through its own client.
package main

import (
	"context"
	"errors"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"trivet/bench/load"
)

func main() {
	job := load.ReadJob()
	client, err := clientv3.New(clientv3.Config{Endpoints: job.Target.Endpoints, DialTimeout: 5 * time.Second})
	load.Must(err)
	defer client.Close()
	ctx := context.Background()
	get := func(key string, options ...clientv3.OpOption) error {
		response, err := client.Get(ctx, key, options...)
		if err == nil && len(response.Kvs) == 0 {
			return errors.New("the key is missing")
		}
		return err
	}
	// Connects before anything counts, as the other clients do.
	load.Must(get(load.KeyName(0)))
	job.Run(load.Operations{
		"set": func(key string, value []byte) error {
			_, err := client.Put(ctx, key, string(value))
			return err
		},
		"get":       func(key string, _ []byte) error { return get(key) },
		"stale get": func(key string, _ []byte) error { return get(key, clientv3.WithSerializable()) },
	})
}
