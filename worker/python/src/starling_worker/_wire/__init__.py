"""The frames of the worker protocol, and the conversion of the application's values to and from them."""
