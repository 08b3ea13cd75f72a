"""What a log says about its jobs beyond their tasks: owners, waits, dependencies and elastic sizes."""
