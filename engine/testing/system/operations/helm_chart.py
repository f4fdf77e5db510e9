"""Renders the Helm chart without an API server."""

import json
import os
import subprocess

import yaml
from nodes import TOP

CHART = TOP / "deploy/helm/weir"
NAMESPACE = "streaming"


def helm(*args, values):
    """Runs a command that needs no API server. Without these variables, helm knows of none."""
    assert args[0] in ("lint", "template")
    variables = {k: v for k, v in os.environ.items() if not k.startswith(("HELM_", "KUBE"))}
    return subprocess.run(
        ["helm", *args, "--namespace", NAMESPACE, "--values", "-"],
        env=variables | {"KUBECONFIG": os.devnull},
        input=json.dumps(values),
        check=False,
        capture_output=True,
        text=True,
        timeout=120,
    )


def render(values, release="orders"):
    """Returns the objects by kind. The headless Service has the key `Headless`, and an external one
    has its name."""
    done = helm("template", release, CHART, values=values)
    assert done.returncode == 0, f"{values}: {done.stderr}"
    objects = {}
    for one in filter(None, yaml.safe_load_all(done.stdout)):
        kind = "Headless" if one.get("spec", {}).get("clusterIP") == "None" else one["kind"]
        kind = one["metadata"]["name"] if "externalTrafficPolicy" in one.get("spec", {}) else kind
        assert objects.setdefault(kind, one) is one, f"the chart has a second {kind}"
    return objects


def refusal(values, release="orders"):
    done = helm("template", release, CHART, values=values)
    assert done.returncode != 0, f"the chart accepts {values}"
    return done.stderr
