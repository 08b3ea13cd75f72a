"""The caches of the plugin `images`. All times are calculated by hand."""

import pytest
from swarmlab_plugins.images import ImageCaches

from swarmlab.api.images import NO_IMAGE, familiar_image

LAYERS = ("Image, layer, megabytes", "x,base,100", "x,own-x,20", "y,base,100", "y,own-y,30", "z,,50")


@pytest.fixture
def table(tmp_path):
    """Return a function that writes the table of layers, and returns its path."""

    def write(*lines):
        (tmp_path / "layers.csv").write_text("\n".join(lines) + "\n")
        return str(tmp_path / "layers.csv")

    return write


def open_caches(path="", **changed):
    usual = {"table": path, "megabytes": 500.0, "megabytes_per_second": 10.0, "cache_megabytes": 160.0}
    return ImageCaches({f"images.{name}": value for name, value in (usual | changed).items()})


def test_images_share_layers_and_the_bandwidth_of_their_node(table):
    caches = open_caches(table(*LAYERS))
    assert [caches.pull("a", "x", 0), caches.pull("a", "y", 2), caches.pull("a", "x", 4)] == [12, 13, 8]
    assert [caches.pull("b", "y", 4), caches.pull("a", "y", 100)] == [13, 0]


def test_the_least_recently_used_layers_leave(table):
    caches = open_caches(table(*LAYERS))
    for image in "xyz":
        caches.pull("a", image)
    assert [caches.count_missing("a", image) for image in "xyz"] == [120, 100, 0]


def test_an_image_that_is_larger_than_the_cache_stays_until_the_next_one():
    caches = open_caches()
    assert [caches.pull("a", image, at) for image, at in (("x", 0), ("x", 60), ("y", 60), ("x", 200))] == [
        50,
        0,
        50,
        50,
    ]


@pytest.mark.parametrize(
    ("lines", "options", "message"),
    [
        (("image,size", "x,1"), {}, "has the columns image, size, wanted: image, megabytes"),
        (("image,megabytes", "x,1GB"), {}, "line 2: megabytes is '1GB', wanted: a number of 0 or more"),
        (("image,megabytes", "x,-1"), {}, "megabytes is '-1'"),
        (("image,layer,megabytes", "x,l,1", "y,l,2"), {}, "line 3: l has 2 megabytes, wanted: 1 as before"),
        (("image,layer,megabytes", "x@sha256:a,l,1", "x@sha256:b,m,2"), {}, "line 3: x:latest has a second digest"),
        (("image,megabytes", "y,1"), {}, "has no image 'x:latest', wanted: a row for each image"),
        (LAYERS, {"megabytes_per_second": 0}, "images.megabytes_per_second is 0"),
        (LAYERS, {"cache_megabytes": float("inf")}, "images.cache_megabytes is inf"),
    ],
)
def test_invalid_sizes_are_refused(lines, options, message, table):
    with pytest.raises(ValueError, match=message):
        open_caches(table(*lines), **options).pull("a", "x")


def test_a_task_without_an_image_needs_no_row(table):
    caches = open_caches(table(*LAYERS))
    assert (caches.pull("a", ""), caches.count_missing("a", NO_IMAGE)) == (0, 0)


def test_an_image_without_a_tag_is_the_latest(table):
    caches = open_caches(table("image,megabytes", "x,1", "host:5000/y:latest,2", "x:2@sha256:ab,3"))
    assert [caches.count_missing("a", image) for image in ("x:latest", "host:5000/y", "x:2")] == [1, 2, 3]


@pytest.mark.parametrize("name", ["docker.io/library/nginx:1", "index.docker.io/team/app", "library/team/app:1"])
def test_an_image_of_docker_hub_has_the_name_that_a_stack_gives_it(name, table):
    assert open_caches(table("image,megabytes", f"{name},7")).count_missing("a", familiar_image(name)) == 7


def test_a_task_without_an_image_evicts_nothing(table):
    caches = open_caches(table("image,megabytes", "big,500"), cache_megabytes=100)
    caches.pull("a", "big")
    caches.pull("a", "")
    assert caches.count_missing("a", "big") == 0


def test_a_missing_table_is_refused():
    with pytest.raises(ValueError, match=r"images\.table is 'none\.csv' \(No such file or directory\), wanted"):
        open_caches("none.csv")


def test_an_empty_table_is_refused(tmp_path):
    (path := tmp_path / "layers.csv").touch()
    with pytest.raises(ValueError, match="has the columns none, wanted: image"):
        open_caches(path)
