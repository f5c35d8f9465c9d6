"""Reads manifests. A field or value that the harness does not carry out is an error."""

from typing import Any

import yaml

Object = dict[str, Any]

# A shape is a type, a dictionary of fields, a list with the shape of its items, or the only value.
LABELS = {"app.kubernetes.io/name": str, "app.kubernetes.io/instance": str}
METADATA = {"name": str, "namespace": str}
SELECTOR = {"matchLabels": LABELS}
PROBE = {
    "httpGet": {"path": str, "port": str, "scheme": "HTTPS"},
    "periodSeconds": int,
    "failureThreshold": int,
}
CONTAINER = {
    "name": str,
    "image": str,
    "args": [str],
    "env": [{"name": str, "value": str, "valueFrom": {"fieldRef": {"fieldPath": str}}}],
    "ports": [{"name": str, "containerPort": int, "protocol": str}],
    "startupProbe": PROBE,
    "livenessProbe": PROBE,
    "readinessProbe": PROBE,
    "resources": {"requests": dict},
    "securityContext": {
        "allowPrivilegeEscalation": False,
        "readOnlyRootFilesystem": True,
        "capabilities": {"drop": ["ALL"]},
    },
    "volumeMounts": [{"name": str, "mountPath": str, "readOnly": bool}],
}
SECRET = {"name": str, "items": [{"key": str, "path": str}], "optional": bool}
SOURCE = {"configMap": {"name": str, "optional": bool}, "secret": SECRET}
POD = {
    "enableServiceLinks": False,
    "automountServiceAccountToken": False,
    "terminationGracePeriodSeconds": int,
    "securityContext": {
        "runAsNonRoot": True,
        "runAsUser": int,
        "runAsGroup": int,
        "fsGroup": int,
        "fsGroupChangePolicy": "OnRootMismatch",
        # Accepted, but no filter is loaded.
        "seccompProfile": {"type": "RuntimeDefault"},
    },
    # There is one node, so only preferences can be met.
    "topologySpreadConstraints": [
        {
            "topologyKey": str,
            "maxSkew": int,
            "whenUnsatisfiable": "ScheduleAnyway",
            "labelSelector": SELECTOR,
        }
    ],
    "affinity": {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": list}},
    "containers": [CONTAINER],
    "volumes": [
        {
            "name": str,
            "projected": {"defaultMode": int, "sources": [SOURCE]},
            "emptyDir": {"medium": "Memory", "sizeLimit": str},
        }
    ],
}
CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": str}}}
KINDS: dict[str, Object] = {
    "ConfigMap": {"apiVersion": "v1", "data": dict},
    "Service": {
        "apiVersion": "v1",
        "spec": {
            "clusterIP": "None",
            "publishNotReadyAddresses": bool,
            "selector": LABELS,
            "ports": [{"name": str, "port": int, "protocol": str}],
        },
    },
    "PodDisruptionBudget": {
        "apiVersion": "policy/v1",
        "spec": {"maxUnavailable": int, "selector": SELECTOR},
    },
    "StatefulSet": {
        "apiVersion": "apps/v1",
        "spec": {
            "serviceName": str,
            "replicas": int,
            "ordinals": {"start": int},
            "podManagementPolicy": "Parallel",
            "selector": SELECTOR,
            "template": {"metadata": {"labels": LABELS}, "spec": POD},
            "volumeClaimTemplates": [{"metadata": {"name": str}, "spec": CLAIM}],
        },
    },
}


def check(value: object, shape: object, path: str) -> None:
    if isinstance(shape, dict) and isinstance(value, dict):
        for key, inner in value.items():
            assert key in shape, f"the harness does not understand {path}.{key}"
            check(inner, shape[key], f"{path}.{key}")
    elif isinstance(shape, list) and isinstance(value, list):
        for index, item in enumerate(value):
            check(item, shape[0], f"{path}[{index}]")
    else:
        fits = type(value) is shape if isinstance(shape, type) else value == shape
        assert fits, f"{path} is {value!r}; the harness understands {shape!r}"


def read(text: str) -> dict[str, Object]:
    """The objects by kind; there is one of each."""
    objects = list(yaml.safe_load_all(text))
    kinds = [found["kind"] for found in objects]
    assert sorted(kinds) == sorted(KINDS), f"the harness does not understand the kinds {kinds}"
    for kind, found in zip(kinds, objects, strict=True):
        check(found, {"kind": kind, "metadata": METADATA, **KINDS[kind]}, kind)
    return dict(zip(kinds, objects, strict=True))
