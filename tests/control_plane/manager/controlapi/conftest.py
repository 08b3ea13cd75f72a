import pytest
from api_harness import ApiHarness


@pytest.fixture
def harness() -> ApiHarness:
    return ApiHarness()
