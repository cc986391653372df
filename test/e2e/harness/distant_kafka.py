"""A real broker that is some milliseconds away. Requests pass through the kernel alone, and only answers are delayed."""

import contextlib
import os
import queue
import socket
import struct
import threading
import time

HOST = "127.0.0.1"


class DistantKafka:
    """`with DistantKafka(kafka, 0.005) as far:` then give clients `far.bootstrap`. Each answer comes so many seconds later."""

    def __init__(self, kafka, round_trip, bytes_per_second=float("inf")):
        self._bytes_per_second, self._free_at = bytes_per_second, 0
        self._port, self.round_trip = int(kafka.bootstrap.rpartition(":")[2]), round_trip
        self._server = socket.create_server((HOST, 0))
        self._own_port = self._server.getsockname()[1]
        self._sockets = [self._server]
        self.bootstrap = f"{HOST}:{self._own_port}"

    def __enter__(self):
        _start(self._accept, self._server)
        return self

    def __exit__(self, *_):
        for its in self._sockets:
            _shut(its)
            its.close()

    def _accept(self, server):
        while True:
            client, broker = server.accept()[0], socket.create_connection((HOST, self._port))
            for its in (client, broker):
                its.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                self._sockets.append(its)
            answers = queue.SimpleQueue()
            _start(_pass_requests, broker, client)
            _start(self._read_answers, broker, answers)
            _start(_write_answers, client, answers)

    def _read_answers(self, broker, answers):
        """Metadata names this address in place of the broker's."""
        its, ours = (HOST.encode() + struct.pack(">i", port) for port in (self._port, self._own_port))
        try:
            with broker.makefile("rb") as stream:
                while size := stream.read(4):
                    answer = size + stream.read(int.from_bytes(size, "big")).replace(its, ours)
                    self._free_at = max(self._free_at, time.monotonic()) + len(answer) / self._bytes_per_second
                    answers.put((self._free_at + self.round_trip, answer))
        finally:
            answers.put(None)


def _pass_requests(broker, client):
    out, into = os.pipe()
    with open(out), open(into, "w"):
        while left := os.splice(client.fileno(), into, 1 << 20):
            while left:
                left -= os.splice(out, broker.fileno(), left)


def _write_answers(client, answers):
    for due, answer in iter(answers.get, None):
        time.sleep(max(due - time.monotonic(), 0))
        client.sendall(answer)


def _shut(its):
    with contextlib.suppress(OSError):
        its.shutdown(socket.SHUT_RDWR)


def _start(work, its, *more):
    def run():
        with contextlib.suppress(OSError):
            work(its, *more)
        _shut(its)

    threading.Thread(target=run, daemon=True).start()
