"""Takes the application's emits and room changes, in a server and in a job."""
