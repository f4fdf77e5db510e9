"""Runs the scenarios of every image_*.py on the OCI archive that WEIR_IMAGE names.

A scenario runs on Docker, and on Podman too if its module lists it in ON_PODMAN.
"""

import importlib
import os
import sys
from functools import partial
from pathlib import Path

import runner
from container import Image
from container_engine import Engine, enter_namespaces


def with_image(name, scenario, site):
    with Engine(name, site.top) as engine:
        scenario(Image(engine, os.environ["WEIR_IMAGE"], site.top), site)


def scenarios():
    for file in sorted(Path(__file__).parent.glob("image_*.py")):
        module, group = importlib.import_module(file.stem), file.stem.removeprefix("image_")
        for name, scenario in module.SCENARIOS.items():
            yield f"{group}/{name}", partial(with_image, "docker", scenario)
        for scenario in getattr(module, "ON_PODMAN", []):
            yield f"podman/{scenario.__name__}", partial(with_image, "podman", scenario)
        for scenario in getattr(module, "WITHOUT_ENGINE", []):
            yield f"{group}/{scenario.__name__}", partial(scenario, None)


if __name__ == "__main__":
    if sys.argv[1:2] == ["--one"]:
        enter_namespaces()
    runner.main(dict(scenarios()))
