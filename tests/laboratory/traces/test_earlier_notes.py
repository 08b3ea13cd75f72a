"""JSON traces of release 0.8 have notes without codes."""

from msgspec.structs import replace

from swarmlab.laboratory.traces.formats.json_format import read_json, write_json
from swarmlab.laboratory.traces.notes import NoteCode
from swarmlab.laboratory.traces.sources import open_trace
from swarmlab.laboratory.traces.trace import NOTE_CODES


def test_the_notes_of_an_earlier_trace_get_their_codes(tmp_path):
    table, stored = tmp_path / "jobs.csv", tmp_path / "jobs.json"
    table.write_text("job,arrival,lifetime,cpus,partition,qos,color\n1,0,9,1,a,low,red\n2,0,9,1,b,high,blue\n")
    trace = open_trace(str(table))
    about = dict(trace.about)
    codes = about.pop(NOTE_CODES)
    write_json(replace(trace, about=about), stored)
    assert set(codes.values()) == {NoteCode.WITHOUT_SITE_NODES, NoteCode.WITHOUT_SITE_QUEUE}
    assert read_json(stored).about[NOTE_CODES] == codes
