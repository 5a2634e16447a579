"""``redkeep bench``: measures throughput and latency of one server (``measure.py``), or of two (``compare.py``).

``target.py`` prepares the server, ``load.py`` generates the load, and ``hostfacts.py`` benchmarks the host.
"""
