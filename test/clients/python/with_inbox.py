# snippet: inbox.md#the-loop
