"""A TCP forwarder to a cluster, which counts what a network would carry."""

import contextlib
import socket
import threading

# A packet and its acknowledgement with the headers of Ethernet, IP and TCP, and a record of TLS 1.2.
OVERHEAD = 2 * 66 + 29


class Wire:
    def __init__(self, cluster, host="127.0.0.1", port=0):
        self._sockets = [socket.create_server((host, port))]
        self.port = self._sockets[0].getsockname()[1]
        self._sizes = []
        self._forgotten = set()
        self.forgets_next = False  # The next client gets no answer to its login.
        self.lead_to(cluster)
        _start(self._accept)

    def lead_to(self, cluster):
        """For new connections. The others stay where they are."""
        self._target = cluster.port

    def forget(self):
        """As a proxy that has lost its state: the server's sessions end, and their clients get neither an answer nor an error."""
        self._forgotten.update(self._sockets[1:])
        for to_server in self._sockets[2::2]:
            _shut(to_server)

    @property
    def traffic(self):
        """Bytes in both directions so far."""
        return sum(size + OVERHEAD for size in self._sizes)

    @property
    def payload(self):
        """The same without the headers of packets."""
        return sum(self._sizes)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for one in self._sockets:
            _shut(one)
            one.close()

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                client = self._sockets[0].accept()[0]
                try:
                    ends = [client, socket.create_connection(("127.0.0.1", self._target))]
                except ConnectionError:
                    client.close()
                    continue
                self._sockets += ends
                if self.forgets_next:
                    self._forgotten.update(ends)
                    self.forgets_next = False
                _start(self._forward, *ends)
                _start(self._forward, *reversed(ends))

    def _forward(self, sender, receiver):
        with contextlib.suppress(OSError):
            while data := sender.recv(65536):
                self._sizes.append(len(data))
                if receiver not in self._forgotten:
                    receiver.sendall(data)
        if receiver not in self._forgotten:
            _shut(receiver)


def _start(work, *arguments):
    threading.Thread(target=work, args=arguments, daemon=True).start()


def _shut(one):
    with contextlib.suppress(OSError):
        one.shutdown(socket.SHUT_RDWR)
