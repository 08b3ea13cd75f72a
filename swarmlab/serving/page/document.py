"""The page as one HTML document, without anything that is loaded from elsewhere.

The script consists of the ES modules in `browser/`. An import map gives each module's name a `data:` URL with its
unchanged source. So the same document works from a server, from a file and in the frame of a report, and there is no
build step.
"""

import hashlib
import json
from base64 import b64encode
from functools import cache
from pathlib import Path
from urllib.parse import quote

from swarmlab.serving.page.packed_scene import encode_scene
from swarmlab.serving.page.scene import Scene

_FOLDER = Path(__file__).with_name("browser")
_START_TAG = '<script type="module">'
_START_SCRIPT = 'import "page/main.js";'
#: Punctuation that means nothing to a `data:` URL or to the script element around it. Unlike Base64, text that is
#: mostly left as it is compresses well.
_PLAIN_IN_URL = ' !"$()*+,/:;=>[]`{|}'


def page_html(scene: Scene | None = None) -> str:
    """Return the page. With a scene it plays that one, and needs no server; without one, it asks its server."""
    # JSON in a script element ends at the first "</", whatever it belongs to.
    data = encode_scene(scene).decode().replace("<", "\\u003c") if scene is not None else "null"
    head, _, rest = _template().partition("@SCENE@")
    return head + data + rest


def with_nonce(page: str, nonce: str) -> str:
    """Return a page of `page_html` that may load its modules under the `content_policy` of this nonce."""
    return page.replace(_START_TAG, f'<script type="module" nonce="{nonce}">', 1)


def content_policy(nonce: str) -> str:
    """Return the value of the header `Content-Security-Policy`: the page's own style and script, and its server.

    The value has two policies, and a script must pass both. The first admits inline scripts by their hashes, and
    modules only from `data:` URLs. The second admits a module only if the script with the nonce imports it, directly
    or through other modules.

    Args:
        nonce: A random text that is new for each response.
    """
    inline = f"'{_digest(_import_map())}' '{_digest(_START_SCRIPT)}'"
    return (
        f"default-src 'none'; style-src '{_digest(_style())}'; script-src {inline} data:; "
        "connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none', "
        f"script-src {inline} 'nonce-{nonce}'"
    )


@cache
def _template() -> str:
    scripts = f'<script type="importmap">{_import_map()}</script>\n{_START_TAG}{_START_SCRIPT}</script>'
    return (_FOLDER / "page.html").read_text("utf-8").replace("@STYLE@", _style()).replace("@SCRIPTS@", scripts)


@cache
def _style() -> str:
    return (_FOLDER / "page.css").read_text("utf-8")


@cache
def _import_map() -> str:
    imports = {}
    for path in sorted(_FOLDER.rglob("*.js")):
        name = f"page/{path.relative_to(_FOLDER).as_posix()}"
        # With the last line, stack traces and debuggers show the name instead of the URL.
        source = f"{path.read_text('utf-8')}//# sourceURL={name}"
        imports[name] = f"data:text/javascript,{quote(source, safe=_PLAIN_IN_URL)}"
    return json.dumps({"imports": imports}, indent=0)


def _digest(text: str) -> str:
    return f"sha256-{b64encode(hashlib.sha256(text.encode()).digest()).decode()}"
