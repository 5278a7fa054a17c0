"""Validates installations against a JSON Schema, and prints a JSON list of findings for each.

Usage: validate.py SCHEMA.yaml INSTALLATIONS.json, where each installation is a list of Kubernetes objects.
"""

import json
import sys
from pathlib import Path
from typing import Any

import yaml
from jsonschema import Draft202012Validator, ValidationError


def describe(error: ValidationError, objects: list[Any]) -> str:
    """Names the object, the field and the rule. The library's own message can quote a whole object."""
    rule = f"violates `{error.validator}: {json.dumps(error.validator_value)}`"
    if not error.absolute_path:
        return f"the installation {rule}"
    index, *path = error.absolute_path
    item = objects[int(index)]
    return f"{item['kind']} `{item['metadata']['name']}`: /{'/'.join(map(str, path))} {rule}"


if __name__ == "__main__":
    schema = yaml.safe_load(Path(sys.argv[1]).read_text())
    Draft202012Validator.check_schema(schema)
    validator = Draft202012Validator(schema)
    installations = json.loads(Path(sys.argv[2]).read_text())
    json.dump([[describe(error, it) for error in validator.iter_errors(it)] for it in installations], sys.stdout)
