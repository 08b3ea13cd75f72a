"""A language model that answers with prepared programs, over the chat API of OpenAI."""

import json
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import cycle

#: {title: body of `score`}. A search has to survive each of them. A tool sees only whether a program has a score: the
#: other ways to have none are in test_cheats.py.
PROGRAMS = {
    "syntax error": "return Scores(",
    "most free CPU": "return Scores(nodes.cpu_free / np.maximum(nodes.cpu_total, 1))",
    "endless loop": """while True:
            pass""",
}
#: Title of the best one, if the load of the nodes should be even.
BEST = "most free CPU"
PROGRAM = '''# EVOLVE-BLOCK-START
import numpy as np

from swarmlab.plugin import Scores, Strategy


class Evolved(Strategy):
    """Answer {number}: {title}."""

    name = "evolved"

    def score(self, group, nodes, view):
        {body}


# EVOLVE-BLOCK-END
'''


class MockModel:
    """The answers in turn, and the prompts that were sent."""

    def __init__(self) -> None:
        self.url = ""
        self.begin()

    def begin(self) -> None:
        """Begin a conversation, with the first answer."""
        self.prompts: list[str] = []
        self._answers = cycle(PROGRAMS.items())

    def answer(self, messages: Sequence[dict[str, str]]) -> str:
        self.prompts.append("\n".join(message["content"] for message in messages))
        title, body = next(self._answers)
        program = PROGRAM.format(number=len(self.prompts), title=title, body=body)
        return f"<NAME>\n{title}\n</NAME>\n<DESCRIPTION>\n{title}\n</DESCRIPTION>\n```python\n{program}```"


@contextmanager
def run_mock_model() -> Iterator[MockModel]:
    """Serve a mock model on the loopback."""
    model, lock = MockModel(), threading.Lock()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            with lock:
                text = model.answer(request["messages"])
            message = {"role": "assistant", "content": text}
            answer = {
                "id": "1",
                "object": "chat.completion",
                "created": 0,
                "model": request["model"],
                "choices": [{"index": 0, "finish_reason": "stop", "message": message}],
                "usage": {"prompt_tokens": 1, "completion_tokens": 1, "total_tokens": 2},
            }
            body = json.dumps(answer).encode()
            self.send_response(200)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_: object) -> None:
            pass

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    thread = threading.Thread(target=server.serve_forever)
    thread.start()
    model.url = f"http://127.0.0.1:{server.server_port}/v1"
    try:
        yield model
    finally:
        server.shutdown()
        server.server_close()
        thread.join()
