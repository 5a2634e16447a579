"""Load, copy and compare keys and values. For ``migrate``, ``backup`` and ``rescue``.

    async with primaries_at_url(url, access) as source, primaries_of_file(spec, file, approve) as target:  # primaries.py
        copied = await copy(source, target, emit=emit)  # copying.py
        compared = await compare(source, target, emit=emit)  # comparing.py

    async with run_temporary_server(folder, await binary_at(None, emit), LoadOptions(), emit) as engine:  # engine.py
        source = await engine.primaries()  # an RDB or append-only file, loaded into a temporary server

``values.py`` and ``streams.py`` read values in a form that is the same on every version.
"""
