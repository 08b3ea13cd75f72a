"""The decoding of users' files. The library's own ratings fail several of these cases."""

import random
import subprocess
import sys
from codecs import BOM_UTF8

import pytest

from swarmlab.plugin import InvalidSpec, decode_text

UNICODE = ["utf-8", "utf-8-sig", "utf-16", "utf-32"]
WESTERN = ["café", "Müller", "ß", "€", "ÉTÉ", "œuf", "µs", "±", "“x”", "àéîõü", "½", "§"]
OTHERS = ["東京", "Москва", "Łódź", "😀", "→", "─┼─", "\u200b", "\x1b[0m"]
MIXED = "PW=grüße\n".encode() + b"# caf\xe9\n"
#: In Windows-1252, its last two bytes are valid UTF-8.
CHANCE = "„Gruß“"


@pytest.mark.parametrize("encoding", [*UNICODE, "cp1252"])
@pytest.mark.parametrize("text", ["", "é", "A=é\n", "é,1\r\n", "PW=#$%&*ß<>{|}~\n", "# charset=windows-1252\nné\n"])
def test_short_texts(text, encoding):
    assert decode_text(text.encode(encoding), "f") == text


def test_utf_16_with_the_high_byte_first():
    assert decode_text("\ufeffé,1\n".encode("utf-16-be"), "f") == "é,1\n"


@pytest.mark.parametrize("encoding", [*UNICODE, "cp1252"])
def test_text_that_is_not_prose(encoding):
    rng = random.Random(encoding)
    words = [*"!#$%&*+<>?@[]^{|}~aZ09,\n", *WESTERN, *(OTHERS if encoding in UNICODE else ())]
    for _ in range(200):
        text = "Köln " + "".join(rng.choices(words, k=rng.choice([1, 10, 1000])))
        assert decode_text(text.encode(encoding), "f", note=lambda _: None) == text


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "cp1252"])
def test_one_accent_at_the_end_of_a_large_file(encoding):
    """The library takes shortcuts from 10 MB on."""
    text = "0,60,1,web\n" * 1_000_000 + "0,60,1,café\n"
    is_same = decode_text(text.encode(encoding), "f") == text
    assert is_same


@pytest.mark.parametrize(
    ("encoding", "notes"),
    [("utf-8", []), ("cp1252", ["f: byte 0xe9 in line 1 is invalid in utf-8; read as Windows-1252"])],
)
def test_only_a_guess_gets_a_note(encoding, notes):
    seen = []
    decode_text("café".encode(encoding), "f", note=seen.append)
    assert seen == notes


@pytest.mark.parametrize(
    ("data", "what"),
    [
        (b"caf\x81", "byte 0x81 in line 1 is invalid in utf-8"),
        (MIXED, "byte 0xe9 in line 2 is invalid in utf-8"),
        (BOM_UTF8 + MIXED, "byte 0xe9 in line 2 is invalid in utf-8"),
        (BOM_UTF8 + b"\n\n\xe9", "byte 0xe9 in line 3 is invalid in utf-8"),
        (CHANCE.encode("cp1252"), "byte 0x84 in line 1 is invalid in utf-8"),
        (b"\x7fELF\0\0", "binary data, or UTF-16 that is truncated or has no byte order mark"),
        ("café".encode("utf-16-le"), "binary data, or UTF-16 that is truncated or has no byte order mark"),
        ("上\ncafé".encode("utf-16")[:-1], "binary data, or UTF-16 that is truncated or has no byte order mark"),
    ],
)
def test_other_data_is_refused(data, what):
    with pytest.raises(InvalidSpec, match=f"^f: {what}, wanted: a file saved as UTF-8$"):
        decode_text(data, "f")


def test_with_a_note_windows_1252_may_look_like_utf_8_in_places():
    seen = []
    assert decode_text(CHANCE.encode("cp1252"), "f", note=seen.append) == CHANCE
    assert seen == ["f: byte 0x84 in line 1 is invalid in utf-8; read as Windows-1252"]


def test_with_a_note_a_byte_order_mark_still_means_utf_8():
    with pytest.raises(InvalidSpec, match="byte 0xe9 in line 2"):
        decode_text(BOM_UTF8 + MIXED, "f", note=print)


def test_with_a_note_another_encoding_is_still_refused():
    with pytest.raises(InvalidSpec, match="byte 0x81 in line 1"):
        decode_text("、".encode("shift_jis"), "f", note=print)


@pytest.mark.parametrize("mark", [b"", BOM_UTF8])
def test_a_lenient_reader_keeps_the_valid_text(mark):
    assert decode_text(mark + MIXED + b"\x81", "f", strict=False, note=pytest.fail) == "PW=grüße\n# caf\\xe9\n\\x81"


def test_the_library_is_imported_on_first_use():
    program = "import sys, swarmlab.api.text_encoding; sys.exit('charset_normalizer' in sys.modules)"
    subprocess.run([sys.executable, "-c", program], check=True)
