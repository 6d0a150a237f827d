# Uses the generated Python client. generated-clients.nightly.test.ts checks the output.

import os

import openapi_client as api

client = api.ApiClient(api.Configuration(host=os.environ["URL"], access_token=os.environ["TOKEN"]))
keys, transactions = api.KeysApi(client), api.TransactionsApi(client)

revision = keys.set_key("default", "city/å", body="München".encode()).revision
print(revision)
print("get", keys.get_key("default", "city/å").decode())
entry = keys.list_keys("default", min_revision=revision, values=True).keys[0]
print("list", entry.key, entry.revision)

target = {"store": "default", "key": "city/b"}
create = {"op": "set", **target, "text": "4", "ifAbsent": True}
batch = api.BatchRequest.from_dict({"operations": [create, create, {"op": "increment", **target, "delta": 1}]})
results = transactions.execute_batch(batch).results
print("batch", results[0].status, results[1].status, results[2].value)

transaction = api.TransactionRequest.from_dict({
    "if": [{"store": "default", "key": "city/å", "revision": revision}],
    "then": [{"op": "deletePrefix", "store": "default", "prefix": "city/"}],
    "else": [{"op": "delete", **target}],
})
for _ in range(2):
    print("transaction", transactions.execute_transaction(transaction).succeeded)
print("members", len(api.ClusterApi(client).get_cluster().members))
