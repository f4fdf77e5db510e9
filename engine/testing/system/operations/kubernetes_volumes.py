"""The default StorageClass of kubernetes-cluster. Each claim gets a directory as a local volume."""

import json
import os
import subprocess


def create(version, kind, metadata, **fields):
    manifest = json.dumps({"apiVersion": version, "kind": kind, "metadata": metadata} | fields)
    line = ["kubectl", "apply", "--server-side", "--validate=false", "-f", "-"]
    subprocess.run(line, input=manifest, text=True, check=True)


def provision(claim):
    metadata, spec = claim["metadata"], claim["spec"]
    if spec.get("volumeName") or spec.get("storageClassName") != "local":
        return
    path = os.path.abspath(f"volumes/{metadata['uid']}")
    if os.path.exists(path):
        return
    os.makedirs(f"{path}/lost+found", 0o700)
    node = {"matchExpressions": [{"key": "kubernetes.io/os", "operator": "Exists"}]}
    volume = {
        "capacity": spec["resources"]["requests"],
        "accessModes": spec["accessModes"],
        "storageClassName": "local",
        "local": {"path": path},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [node]}},
        "claimRef": {key: metadata[key] for key in ("namespace", "name", "uid")},
    }
    create("v1", "PersistentVolume", {"name": metadata["uid"]}, spec=volume)


create(
    "storage.k8s.io/v1",
    "StorageClass",
    {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
    provisioner="kubernetes.io/no-provisioner",
    volumeBindingMode="WaitForFirstConsumer",
    allowVolumeExpansion=True,
)
WATCH = ["kubectl", "get", "--raw", "/api/v1/persistentvolumeclaims?watch=1"]
while True:
    with subprocess.Popen(WATCH, stdout=subprocess.PIPE) as watch:
        for event in map(json.loads, watch.stdout):
            if event["type"] in ("ADDED", "MODIFIED"):
                provision(event["object"])
