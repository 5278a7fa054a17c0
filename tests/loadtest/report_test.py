"""Reports of the load generator follow the JSON Schema that the documentation publishes.

Reads STARLING_BIN and LOADTEST_BIN from the environment.
"""

import json
import os
import pathlib
import subprocess
import unittest

import jsonschema

from client_test import Cluster

SCHEMA = pathlib.Path(__file__).parents[2] / "docs/reference/loadtest.schema.json"
# Passed, an expectation failed (a search that found nothing), the generator itself was late.
ENDS = (0, 98, 99)


class Reports(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = Cluster(1)
        cls.validator = jsonschema.Draft202012Validator(json.loads(SCHEMA.read_text()))

    @classmethod
    def tearDownClass(cls):
        cls.cluster.stop()

    def report(self, command: str):
        line = [os.environ["LOADTEST_BIN"], *command.split(), "--target", self.cluster.urls[0], "--json", "-"]
        run = subprocess.run(line, capture_output=True, text=True, timeout=90, check=False)
        self.assertIn(run.returncode, ENDS, run.stderr)
        return json.loads(run.stdout)

    def check(self, report):
        complaints = [f"{error.json_path}: {error.message}" for error in self.validator.iter_errors(report)]
        self.assertEqual(complaints, [])

    def test_a_run_with_everything_in_it(self):
        habits = "--slow 10%@1KiB --churn 5s --storm 20%@500ms --presence --history 5 --zipf 1 --source-ips 127.0.0.2"
        report = self.report(f"run chat --members 40 --duration 2s {habits}")
        self.check(report)
        self.assertGreater(report["steps"][0]["slow"]["members"], 0)

    def test_a_closed_loop(self):
        self.check(self.report("run broadcast --members 10 --duration 1s --outstanding 4"))

    def test_a_search(self):
        report = self.report("find broadcast --members 5 --rate 20 --each 1s --within 100 --slo deliver.p99<1us")
        self.check(report)
        self.assertIsNone(report["found"]["rate"])

    def test_the_schema_refuses_another_document(self):
        report = self.report("run broadcast --members 5 --duration 1s")
        report["steps"][0]["lost"] = "none"
        self.assertFalse(self.validator.is_valid(report))
        del report["steps"]
        self.assertFalse(self.validator.is_valid(report))


if __name__ == "__main__":
    unittest.main()
