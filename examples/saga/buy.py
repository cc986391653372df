"""buy.py CUSTOMER ITEM QUANTITY AMOUNT [WITHIN] places an order, as the shop's web server would."""

import os
import sys

import psycopg
from order import place_order

customer, item, quantity, amount, *within = sys.argv[1:]
with psycopg.connect(os.environ["DATABASE_URL"]) as db:
    place_order(db, customer, item, int(quantity), int(amount), *within)
