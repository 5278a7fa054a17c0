"""Runs a module in which one function of the worker package raises: `python -m faulty MODULE:NAME -m PROGRAM ...`."""

import runpy
import sys
from importlib.machinery import SourceFileLoader

MODULE, _, NAME = sys.argv[1].partition(":")
execute = SourceFileLoader.exec_module


def fail(*_, **__):
    raise RuntimeError("injected")


def execute_with_fault(loader, module):
    execute(loader, module)
    if module.__name__ == f"starling_worker.{MODULE}":
        owner, _, name = NAME.rpartition(".")
        setattr(getattr(module, owner) if owner else module, name or fail(), fail)


SourceFileLoader.exec_module = execute_with_fault
del sys.argv[:3]
runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
