"""A real broker behind a wire on which produce requests fail for the moment, as they do while leaders change."""

import asyncio
import collections
import struct
import threading

PRODUCE, METADATA, API_VERSIONS = 0, 3, 18
PRODUCE_VERSION = 7  # the last one without compact fields; brokers and clients have it
LATENCY = 0.01  # seconds; else there is hardly ever more than one request on its way

NOT_LEADER_OR_FOLLOWER = 6  # the broker has never seen the batch
REQUEST_TIMED_OUT = 7  # it has stored the batch
CUT = "cut"  # it has stored the batch, and the connection ends instead of an answer


class TroubledKafka:
    """`with TroubledKafka(kafka, next_trouble) as troubled:` then give clients `troubled.bootstrap`.

    next_trouble(topic, partition) is called for each produce request: None, or NOT_LEADER_OR_FOLLOWER, REQUEST_TIMED_OUT or CUT.
    """

    def __init__(self, kafka, next_trouble):
        self._port = int(kafka.bootstrap.rpartition(":")[2])
        self._next_trouble = next_trouble
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)

    def __enter__(self):
        self._thread.start()
        self._server = self._run(asyncio.start_server(self._serve, "127.0.0.1", 0))
        self._own_port = self._server.sockets[0].getsockname()[1]
        self.bootstrap = f"127.0.0.1:{self._own_port}"
        return self

    def __exit__(self, *_):
        self._run(self._end())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def _run(self, work):
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    async def _end(self):
        self._server.close()
        tasks = asyncio.all_tasks() - {asyncio.current_task()}
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _serve(self, client_reader, client_writer):
        writers = [client_writer]
        try:
            broker_reader, broker_writer = await asyncio.open_connection("127.0.0.1", self._port)
            writers.append(broker_writer)
            answers = asyncio.Queue()  # a broker answers in the order of the requests
            await asyncio.gather(
                self._requests(client_reader, broker_writer, answers), self._answers(broker_reader, client_writer, answers)
            )
        except (OSError, asyncio.IncompleteReadError):
            pass
        finally:
            for writer in writers:
                writer.close()

    async def _requests(self, client, broker, answers):
        while True:
            request = self._edit_request(await _read(client), answers)
            api = struct.unpack_from(">h", request)[0]
            trouble = self._next_trouble(*_place(request)) if api == PRODUCE else None
            if trouble != NOT_LEADER_OR_FOLLOWER:
                _write(broker, request)
            answers.put_nowait((self._loop.time() + LATENCY, api, request, trouble))

    async def _answers(self, broker, client, answers):
        while True:
            due, api, request, trouble = await answers.get()
            answer = None if trouble == NOT_LEADER_OR_FOLLOWER else await _read(broker)
            if trouble == CUT:
                raise ConnectionAbortedError
            if trouble is not None:
                answer = _produce_error(request, trouble)
            elif api == METADATA:
                host = b"127.0.0.1"
                answer = answer.replace(host + struct.pack(">i", self._port), host + struct.pack(">i", self._own_port))
            elif api == API_VERSIONS:
                answer = _with_produce_version(answer)
            await asyncio.sleep(due - self._loop.time())
            _write(client, self._edit_answer(answer))

    def _edit_request(self, request, _connection):
        return request

    def _edit_answer(self, answer):
        return answer


class LaggingKafka(TroubledKafka):
    """Its metadata lacks `topic` for the clients in `hidden_from`, "producers" and "others", although the controller knows the topic.

    `asked` counts the requests of each of the two for the topic's metadata.
    """

    def __init__(self, kafka, topic):
        super().__init__(kafka, lambda *_: None)
        self.hidden_from = ()
        self.asked = collections.Counter()
        self._producers = set()
        # The broker is asked for another name of the same length, so no version of the protocol has to be parsed.
        self._name, self._missing_name = topic.encode(), topic.swapcase().encode()

    def _edit_request(self, request, connection):
        (api,) = struct.unpack_from(">h", request)
        if api == PRODUCE:
            self._producers.add(connection)
        if api != METADATA or self._name not in request:
            return request
        client = "producers" if connection in self._producers else "others"
        self.asked[client] += 1
        return request.replace(self._name, self._missing_name) if client in self.hidden_from else request

    def _edit_answer(self, answer):
        return answer.replace(self._missing_name, self._name)


async def _read(reader):
    (size,) = struct.unpack(">i", await reader.readexactly(4))
    return await reader.readexactly(size)


def _write(writer, frame):
    writer.write(struct.pack(">i", len(frame)) + frame)


def _with_produce_version(answer):
    """The list of APIs begins with Produce: key, oldest version, newest version."""
    for start in (7, 10):  # behind correlation id, error, and the list's length: compact or not
        key, oldest, newest = struct.unpack_from(">hhh", answer, start)
        if key == PRODUCE and oldest <= PRODUCE_VERSION <= newest:
            return answer[: start + 4] + struct.pack(">h", PRODUCE_VERSION) + answer[start + 6 :]
    return answer


def _place(request):
    """Topic and partition of a produce request: librdkafka sends one of each."""
    _, version, _, length = struct.unpack_from(">hhih", request)
    assert version == PRODUCE_VERSION
    at = 10 + max(length, 0)  # behind the client's name
    (length,) = struct.unpack_from(">h", request, at)
    at += 2 + max(length, 0) + 2 + 4  # transactional id, acks, timeout
    topics, length = struct.unpack_from(">ih", request, at)
    name = request[at + 6 : at + 6 + length]
    partitions, partition = struct.unpack_from(">ii", request, at + 6 + length)
    assert (topics, partitions) == (1, 1)
    return name.decode(), partition


def _produce_error(request, error):
    topic, partition = _place(request)
    answer = struct.pack(">iih", struct.unpack_from(">i", request, 4)[0], 1, len(topic)) + topic.encode()
    return answer + struct.pack(">iihqqqi", 1, partition, error, -1, -1, -1, 0)


class FencedKafka(TroubledKafka):
    """While `is_fenced`, the controller is not among the brokers of its metadata, as when all of them have missed their heartbeats."""

    def __init__(self, kafka):
        super().__init__(kafka, lambda *_: None)
        self.is_fenced = False
        # The controller's id follows that of the cluster.
        cluster_id = kafka.admin.list_topics(timeout=120).cluster_id.encode()
        self._listed, self._unlisted = (cluster_id + struct.pack(">i", controller) for controller in (1, 2))

    def _edit_answer(self, answer):
        return answer.replace(self._listed, self._unlisted) if self.is_fenced else answer
