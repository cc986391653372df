"""For test_follow_property.py: stories of a followed schema, in which an application and a person take turns.

story.py        draws the steps of a seed and takes them
application.py  steps: writes and migrations
person.py       steps: what operators do on either side
troubles.py     steps: crashes, and what happens to topics
names.py        steps: names that another table has had, also one of the copy's own
allowances.py   steps: a call publishes what a wildcard has withheld
schemas.py      steps: renamed schemas
keyless.py      steps: a table without a key
restores.py     steps: a source moves to a fresh cluster
advice.py       how the person acts on a problem
model.py        what the steps so far allow us to expect
invariants.py   compares that with Kafka and the copy
stage.py        the databases and topics, and how to tell that they are at rest
"""
