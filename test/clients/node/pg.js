// snippet: clients.md#node-postgres
