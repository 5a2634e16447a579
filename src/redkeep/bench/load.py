"""The load generator. ``target.py`` sends this source code to a local or remote Python (3.6 or later).

It reads JSON lines: first the connection settings, then ``{"seconds": 1, "rate": 5000}`` for each measurement. The
rate is in operations per second, and 0 means unlimited. It answers each input line with one JSON line.

Requests are encoded in advance and replies are only counted, so an operation takes no more CPU time here than in the
server (both 9 µs with Valkey 9.1).

If the rate is limited, latency counts from when a request was due, not from when a connection was free to send it.
Otherwise a one-second stall would be counted only once per connection (coordinated omission).
"""

import array
import json
import multiprocessing
import os
import random
import resource
import select
import signal
import socket
import ssl
import sys
import time
from typing import Any, Iterator

#: Number of test keys. Each worker also prepares this number of requests.
KEY_COUNT = 10000
CLOCK = time.perf_counter


def encode_command(*words: object) -> bytes:
    parts = [w if isinstance(w, bytes) else str(w).encode() for w in words]
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(p), p) for p in parts)


class TlsSocket:
    """A TLS socket whose ``recv`` returns ``None`` if only a part of a TLS record has arrived."""

    def __init__(self, plain: Any, ca: str, name: str) -> None:
        context = ssl.create_default_context(cadata=ca or None)
        context.check_hostname = not ca  # with the user's own CA, skip the host name check, as in wire/tls.py
        self.socket = context.wrap_socket(plain, server_hostname=name)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.socket, name)

    def recv(self, size: int) -> Any:
        try:
            data = self.socket.recv(size)
            while self.socket.pending():
                data += self.socket.recv(size)
        except ssl.SSLWantReadError:
            return None
        return data


def connect(config: "dict[str, Any]") -> Any:
    """Returns an authenticated connection."""
    connection: Any = socket.create_connection((config["host"], config["port"]), 10)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if config["tls"]:
        connection = TlsSocket(connection, config["ca"], config["host"])
    if config["password"]:
        user = [] if config["user"] == "default" else [config["user"]]
        call(connection, "AUTH", *user, config["password"])
    if config.get("database"):
        call(connection, "SELECT", config["database"])
    return connection


def call(connection: Any, *words: object) -> bytes:
    """Sends one command and returns the raw reply. Raises ``OSError`` for an error reply."""
    connection.sendall(encode_command(*words))
    reply = b""
    while True:
        data = connection.recv(65536)
        if data == b"":
            raise OSError("the server closed the connection")
        reply += data or b""
        first_line, end, rest = reply.partition(b"\r\n")
        has_payload = first_line[:1] == b"$" and first_line != b"$-1"
        if end and (not has_payload or len(rest) >= int(first_line[1:]) + 2):
            if first_line[:1] == b"-":
                raise OSError(first_line[1:].decode(errors="replace"))
            return rest if first_line[:1] == b"$" else first_line


def cpu_seconds(connection: Any) -> float:
    """Seconds of CPU time that the server has used."""
    lines = call(connection, "INFO", "cpu").decode().splitlines()
    values = dict(line.split(":", 1) for line in lines if ":" in line)
    return float(values["used_cpu_user"]) + float(values["used_cpu_sys"])


class Worker:
    """One process with its connections."""

    def __init__(self, config: "dict[str, Any]", number: int) -> None:
        self.connections: "dict[int, Any]" = {}
        self.poll = select.epoll()
        for _ in range(config["connections"]):
            connection = connect(config)
            connection.setblocking(False)
            self.connections[connection.fileno()] = connection
            self.poll.register(connection.fileno(), select.EPOLLIN)
        rng = random.Random(number)
        value = b"x" * config["value"]
        reply_size = len(b"$%d\r\n%s\r\n" % (len(value), value))
        self.requests = []  # (encoded command, expected length of its reply)
        for _ in range(KEY_COUNT):
            key = f"{config['prefix']}{rng.randrange(KEY_COUNT)}"
            if rng.random() < config["writes"]:
                self.requests.append((encode_command("SET", key, value), len(b"+OK\r\n")))
            else:
                self.requests.append((encode_command("GET", key), reply_size))
        # Random gaps between requests, with a mean of 1. A gap divided by the rate is in seconds.
        self.gaps = [rng.expovariate(1) for _ in range(KEY_COUNT)]
        self.next_request = 0

    def measure(self, seconds: float, rate: float) -> "tuple[Any, ...]":
        """Sends requests for ``seconds``, at ``rate`` per second or as fast as possible.

        Returns the number of answered requests, this process's CPU utilization, the latencies, and the send delays
        (how late this process woke up to send). Both lists are in seconds, and are empty if the rate is unlimited.
        """
        connections, requests, poll, gaps = self.connections, self.requests, self.poll, self.gaps
        idle = list(connections)
        pending_bytes: "dict[int, int]" = {}  # reply bytes still expected
        due_at: "dict[int, float]" = {}
        latencies, send_delays = array.array("f"), array.array("f")
        usage_before = resource.getrusage(resource.RUSAGE_SELF)
        began = now = due = CLOCK()
        end = began + seconds
        answered, index = 0, self.next_request
        slept = True  # whether this process has slept since it sent the last request
        while now < end or pending_bytes:
            if now > end + 30:
                raise OSError("no answer for 30 seconds")
            while idle and now < end and due <= now:
                fd = idle.pop()
                request, pending_bytes[fd] = requests[index % KEY_COUNT]
                if rate:
                    due_at[fd] = due
                    if slept:
                        send_delays.append(now - due)
                        slept = False
                    due += gaps[index % KEY_COUNT] / rate
                connections[fd].send(request)
                index += 1
            # select has a timeout in microseconds, epoll only in milliseconds
            if rate and idle and now < due < end and not select.select([poll], [], [], due - now)[0]:
                now, slept = CLOCK(), True
                continue
            for fd, _ in poll.poll(0.1):
                data = connections[fd].recv(65536)
                if data is None:
                    continue
                if len(data) != pending_bytes[fd] or data[:1] == b"-":
                    if not data:
                        raise OSError("the server closed the connection")
                    if data[:1] == b"-":
                        raise OSError(data.split(b"\r\n")[0][1:].decode(errors="replace"))
                    if data != b"$-1\r\n" and len(data) < pending_bytes[fd]:
                        pending_bytes[fd] -= len(data)
                        continue
                del pending_bytes[fd]
                idle.append(fd)
                now = CLOCK()
                if rate:
                    latencies.append(now - due_at[fd])
                answered += now <= end
            now = CLOCK()
        while rate and due < end:  # requests that were due, but found no free connection
            latencies.append(now - due)
            due += gaps[index % KEY_COUNT] / rate
            index += 1
        self.next_request = index % KEY_COUNT
        usage_after = resource.getrusage(resource.RUSAGE_SELF)
        cpu_used = usage_after.ru_utime + usage_after.ru_stime - usage_before.ru_utime - usage_before.ru_stime
        return answered, cpu_used / (now - began), latencies, send_delays


def work(pipe: Any, config: "dict[str, Any]", number: int, parent: int) -> None:
    """The main function of a worker process: runs each measurement that the parent sends through ``pipe``."""
    try:
        worker = Worker(config, number)
        pipe.send(None)
        while os.getppid() == parent:  # a killed parent cannot stop its workers
            if pipe.poll(1):
                pipe.send(worker.measure(*pipe.recv()))
    except OSError as error:
        pipe.send(str(error))
    except (EOFError, KeyboardInterrupt):
        pass


def receive_all(pipes: "list[Any]") -> "list[Any]":
    """Returns one result from each worker. Raises ``OSError`` if a worker sends a string, which is an error message."""
    results = [pipe.recv() for pipe in pipes]
    for result in results:
        if isinstance(result, str):
            raise OSError(result)
    return results


def percentile(values: "list[float]", fraction: float) -> float:
    """Returns a percentile of sorted ``values`` (seconds) in milliseconds."""
    return round(values[min(len(values) - 1, int(fraction * len(values)))] * 1000, 3) if values else 0.0


def main(lines: "Iterator[str]") -> None:
    config = json.loads(next(lines))
    control = connect(config)
    is_local = control.getpeername()[0] == control.getsockname()[0]
    keys = [f"{config['prefix']}{number}" for number in range(KEY_COUNT)]
    # Use up to four CPUs, but leave one for a local server.
    processes = max(1, min(4, len(os.sched_getaffinity(0)) - is_local))
    config["connections"] = max(1, config["connections"] // processes)
    pipes = []
    multiprocessing.set_start_method("fork")  # Python 3.14's default method needs a source file
    for number in range(processes):
        parent_end, child_end = multiprocessing.Pipe()
        multiprocessing.Process(
            target=work, args=(child_end, config, number, os.getpid()), daemon=True
        ).start()
        child_end.close()
        pipes.append(parent_end)
    for signal_number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(signal_number, signal.default_int_handler)
    try:
        for first in range(0, KEY_COUNT, 1000):  # create all keys, so that no GET misses
            batch = keys[first : first + 1000]
            call(control, "MSET", *(word for key in batch for word in (key, "x" * config["value"])))
        receive_all(pipes)
        print("{}", flush=True)
        for line in lines:
            request = json.loads(line)
            server_cpu, began = cpu_seconds(control), CLOCK()
            for pipe in pipes:
                pipe.send((request["seconds"], request["rate"] / processes))
            results = receive_all(pipes)
            server_cpu, elapsed = cpu_seconds(control) - server_cpu, CLOCK() - began
            counts, utilizations, worker_latencies, worker_delays = zip(*results)
            operations = sum(counts)
            latencies = sorted(value for values in worker_latencies for value in values)
            report = {
                "load": request["rate"],
                "throughput": round(operations / request["seconds"]),
                "cpu_us": round(server_cpu / max(1, operations) * 1e6, 3),
                "server_busy": round(server_cpu / elapsed, 3),
                "generator_busy": round(max(utilizations), 3),
            }
            if request["rate"]:
                send_delays = sorted(value for values in worker_delays for value in values)
                report.update({f"p{p}_ms": percentile(latencies, float(f"0.{p}")) for p in (50, 99, 999)})
                report["generator_late_p99_ms"] = percentile(send_delays, 0.99)
            print(json.dumps(report), flush=True)
    finally:
        for worker in multiprocessing.active_children():
            worker.terminate()
            worker.join()
        call(control, "DEL", *keys)  # one command, because this process might be killed soon


if __name__ == "__main__":
    try:
        main(iter(sys.stdin.readline, ""))
    except (OSError, ValueError) as error:
        print(json.dumps({"error": str(error)}), flush=True)
        sys.exit(1)
