// Uses the generated Go client. generated-clients.nightly.test.ts checks the output.
package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"

	api "github.com/GIT_USER_ID/GIT_REPO_ID"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func body[T any](value T, _ *http.Response, err error) T { return must(value, err) }

func main() {
	config := api.NewConfiguration()
	config.Servers = api.ServerConfigurations{{URL: os.Getenv("URL")}}
	client := api.NewAPIClient(config)
	ctx := context.WithValue(context.Background(), api.ContextAccessToken, os.Getenv("TOKEN"))

	file := must(os.CreateTemp("", "value"))
	must(file.WriteAt([]byte("München"), 0))
	revision := body(client.KeysAPI.SetKey(ctx, "default", "city/å").Body(file).Execute()).Revision
	fmt.Println(revision)
	fmt.Println("get", string(must(io.ReadAll(body(client.KeysAPI.GetKey(ctx, "default", "city/å").Execute())))))
	entry := body(client.KeysAPI.ListKeys(ctx, "default").MinRevision(revision).Values(true).Execute()).Keys[0]
	fmt.Println("list", entry.Key, entry.Revision)

	set := api.NewBatchSetOperation("set", "default", "city/b")
	set.SetText("4")
	set.SetIfAbsent(true)
	batch := api.NewBatchRequest([]api.BatchOperation{
		{BatchSetOperation: set},
		{BatchSetOperation: set},
		{BatchIncrementOperation: api.NewBatchIncrementOperation("increment", "default", "city/b")},
	})
	results := body(client.TransactionsAPI.ExecuteBatch(ctx).BatchRequest(*batch).Execute()).Results
	fmt.Println("batch", results[0].Status, results[1].Status, results[2].GetValue())

	transaction := api.TransactionRequest{
		If:   []api.Condition{{RevisionCondition: api.NewRevisionCondition("default", "city/å", revision)}},
		Then: []api.TransactionOperation{{DeletePrefixOperation: api.NewDeletePrefixOperation("deletePrefix", "default", "city/")}},
		Else: []api.TransactionOperation{{DeleteOperation: api.NewDeleteOperation("delete", "default", "city/b")}},
	}
	for range 2 {
		fmt.Println("transaction", body(client.TransactionsAPI.ExecuteTransaction(ctx).TransactionRequest(transaction).Execute()).Succeeded)
	}
	fmt.Println("members", len(body(client.ClusterAPI.GetCluster(ctx).Execute()).Members))
}
