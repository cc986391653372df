# snippet: clients.md#psycopg
