"""The fixtures that several test files use."""

import pytest
from engine import Engine, Image
from support import release_file


@pytest.fixture(scope="session")
def image(tmp_path_factory):
    return Image(release_file("*.kafka.tar"), tmp_path_factory.mktemp("image"))


@pytest.fixture
def engine(image, tmp_path):
    engine = Engine(image, tmp_path)
    yield engine
    engine.close()
