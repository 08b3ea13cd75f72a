"""The strategies for shared GPUs: `offers`, `fgd`, `fgd-evolved`, `gpu-packing` and `gpu-clustering`."""
