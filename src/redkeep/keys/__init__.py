"""Loads, copies and compares keys and values, for the commands ``migrate``, ``backup`` and ``rescue``.

Copy keys between two deployments (``primaries.py``, ``copying.py``, ``comparing.py``):

    async with primaries_at_url(url, access) as source, primaries_of_file(spec, file, approve) as target:
        copied = await copy(source, target, emit=emit)
        compared = await compare(source, target, emit=emit)

Use an RDB or append-only file as the source (``tempserver.py``):

    async with run_temporary_server(folder, await binary_at(None, emit), LoadOptions(), emit) as server:
        source = await server.primaries()

``values.py`` and ``streams.py`` read values in a form that is the same on every server version.
"""
