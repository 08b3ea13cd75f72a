"""Static analysis of plugin functions: whether they are pure, what they return, and which values they refer to."""
