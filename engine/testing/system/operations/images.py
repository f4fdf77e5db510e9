"""Runs the scenarios of every image_*.py on the OCI archive that WEIR_IMAGE names."""

import importlib
import os
import sys
from functools import partial
from pathlib import Path

import runner
from container import Image


def with_image(scenario, site):
    scenario(Image(os.environ["WEIR_IMAGE"], site.top), site)


def scenarios():
    for file in sorted(Path(__file__).parent.glob("image_*.py")):
        for name, scenario in importlib.import_module(file.stem).SCENARIOS.items():
            yield f"{file.stem.removeprefix('image_')}/{name}", partial(with_image, scenario)


if __name__ == "__main__":
    if os.geteuid() != 0:
        print("    skipped: the tests of the image need root")
        sys.exit()
    runner.main(dict(scenarios()))
