"""PostgreSQL, a migration, Mosquitto, an application and nginx work from an unedited file."""

import pytest

from tests.compose import engines, five_services, images
from tests.support.labs import wait

pytestmark = pytest.mark.timeout(600)


@pytest.fixture(scope="module", autouse=True)
def _push_images(lab):
    images.push_stack(lab.registry, lab.folder)


@pytest.mark.parametrize("name", ["docker", "tutti"])
def test_the_stack_works_at_the_first_deploy(request, lab, tmp_path, name):
    engine = request.getfixturevalue(name)
    project = five_services.copy_project(tmp_path / "sensors", lab.registry)
    try:
        result = engine.up(project)
        print(result.stdout, result.stderr)
        assert result.returncode == 0
        answer = wait(lambda: engines.fetch(engine.address, five_services.PORT), "an answer")
        assert answer == five_services.ANSWER
    finally:
        print(engine.logs(project))
        engine.down(project)
