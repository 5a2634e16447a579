import asyncio

from cache_settings import cache


async def main() -> None:
    await asyncio.to_thread(input)  # the test sends a line to start each phase
    await cache.multi_set([("hello", "world"), ("more", 1)], ttl=60)
    assert await cache.multi_get(["hello", "more"]) == ["world", 1]
    for name in map(str, range(20)):  # on all shards of a Cluster
        await cache.set(name, "x", namespace="some")
    await cache.clear(namespace="some")
    uncleared_count = sum([await cache.exists(str(name), namespace="some") for name in range(20)])
    await cache.clear()
    print("hello", uncleared_count + await cache.exists("hello"), flush=True)

    await asyncio.to_thread(input)
    while True:
        try:
            await cache.set("aiocache", "x", ttl=60)
            print("ok", flush=True)
        except Exception as error:
            print("failed", error, flush=True)
        await asyncio.sleep(0.1)


asyncio.run(main())
