"""Makes psycopg safe for threads that pass their first parameter of a type at the same moment.

psycopg 3.1.7 knows many types (UUID, Decimal, …) by name at first. AdaptersMap.get_dumper() replaces the name by the class in a map that
all connections share, and between the two steps another thread finds neither: "cannot adapt type". So all are replaced before any test.
"""

import contextlib
import pkgutil

import psycopg

for _format, _dumpers in psycopg.adapters._dumpers.items():
    for _name in [key for key in _dumpers if isinstance(key, str)]:
        with contextlib.suppress(ImportError):  # later versions also name types of libraries that may be missing
            psycopg.adapters.get_dumper(pkgutil.resolve_name(_name), _format)
