"""Made-up CDI specs with the layout of nvidia-ctk's. Their "GPU" is /dev/zero."""

import json

import yaml

KIND = "example.com/gpu"
ALL = f"{KIND}=all"


def spec(*names: str, version: str = "0.5.0", kind: str = KIND, **edits: object) -> dict:
    node = {"path": "/dev/gpu0", "hostPath": "/dev/zero"}
    devices = [
        {"containerEdits": {"deviceNodes": [node], "env": [f"GPU={name}"]}, "name": name}
        for name in names
    ]
    return {"cdiVersion": version, "containerEdits": edits, "devices": devices, "kind": kind}


def spec_yaml(*names: str, **changes) -> str:
    return yaml.safe_dump(spec(*names, **changes), explicit_start=True)


GOOD, TOO_NEW = spec_yaml("all"), spec_yaml("all", version="0.7.0")
HAND_WRITTEN = f"""# a comment
cdiVersion: "0.5.0"
kind: {KIND}  # another
devices:
    -   name: 0
        containerEdits: {{env: [GPU=0]}}
# - name: old
    -
      containerEdits:
        env:
          - GPU=all
      "name": 'all'
"""
ETC, RUN = "etc/cdi/gpu.yaml", "var/run/cdi/gpu.yaml"
CASES = {
    "yaml": ({RUN: GOOD}, True, 0),
    "json": ({"etc/cdi/gpu.json": json.dumps(spec("all"))}, True, 0),
    "hand-written": ({ETC: HAND_WRITTEN.replace("\n", "\r\n")}, True, 0),
    "byte order mark": ({ETC: GOOD.replace("---\n", "\ufeff")}, True, 0),
    "both folders": ({ETC: GOOD, RUN: GOOD}, True, 0),
    "yml": ({"etc/cdi/gpu.yml": GOOD}, False, 1),
    "conflict": ({ETC: GOOD, "etc/cdi/copy.yaml": GOOD}, False, 1),
    "name twice": ({ETC: spec_yaml("all", "all")}, False, 1),
    "invalid name": ({ETC: spec_yaml("all", "a b")}, False, 1),
    "0.6.0": ({RUN: spec_yaml("all", version="0.6.0")}, False, 1),
    "0.7.0": ({RUN: TOO_NEW}, False, 1),
    "0.7.0 and 0.5.0": ({ETC: GOOD, RUN: TOO_NEW}, True, 1),
    "lowered version": ({RUN: spec_yaml("all", additionalGids=[44])}, False, 1),
    "1.0.0": ({RUN: spec_yaml("all", version="1.0.0")}, False, 1),
    "1.1.0": ({RUN: spec_yaml("all", version="1.1.0")}, False, 1),
    "truncated": ({RUN: GOOD[:60]}, False, 1),
    "beside a broken file": ({ETC: GOOD, "etc/cdi/a.json": "{"}, True, 1),
    "beside an empty file": ({ETC: GOOD, RUN: ""}, True, 1),
}
"""Case → the files, whether Podman 4.3.1 resolves `ALL`, and the number of problems."""
