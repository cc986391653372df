# snippet: clients.md#asyncpg
