"""The options that every gRPC channel of swarmlab has."""

COMMON_OPTIONS = (
    # gRPC repeats a call that a closing connection did not send. That can loop without end, and fill the memory.
    ("grpc.enable_retries", 0),
    # A channel must not share the connection of one with other credentials, nor use a proxy.
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_http_proxy", 0),
    ("grpc.max_send_message_length", -1),
    # Reconnects soon after a restart of the server.
    ("grpc.initial_reconnect_backoff_ms", 100),
)
