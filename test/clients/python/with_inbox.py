# snippet: inbox.md#python
