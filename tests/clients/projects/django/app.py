import os
import time

import django

os.environ["DJANGO_SETTINGS_MODULE"] = "mysite.settings"
django.setup()
from django.core.cache import cache  # noqa: E402

input()  # waits for the test
cache.set_many({"hello": "world", "more": 1})
assert cache.get_many(["hello", "more"]) == {"hello": "world", "more": 1}
cache.clear()
print("hello", int("hello" in cache), flush=True)

input()
while True:
    try:
        cache.set("django", "x")
        print("ok", flush=True)
    except Exception as error:
        print("failed", error, flush=True)
    time.sleep(0.1)
