"""What every other folder may use. It depends on nothing else in this package."""
