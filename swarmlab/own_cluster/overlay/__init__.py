"""Overlay networks of swarmlab's own nodes, in the kernel of one machine, and a process that keeps them.

An overlay is a bridge of the Engine on each machine that has one of its containers, with the same gateway everywhere.
A VXLAN device joins the bridges. It has a static entry for each container elsewhere, so nothing is flooded or learned.
nftables turns the virtual address of a service into that of a task.

`state`, `wanted`, `ruleset` and `names` are pure: they compute what the machine must have. `links`, `firewall`, `flows`
and `wireguard` write it to the kernel, `events` notices other writers, `resolver` and `probes` answer packets,
`name_probes` tries the resolver, and `main` runs them all.

Duty: tunnels, virtual addresses, isolation, names, and probes of the other machines.
Takes: the records of the managers, from the node processes of the machine.
Gives: the version that is in use, failed probes and errors.
Never: creates a bridge or a container, changes the rules of the Engine, or sends an encrypted network in plain text.
"""
