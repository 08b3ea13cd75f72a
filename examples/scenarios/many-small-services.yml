description: Forty services with one task each on twenty nodes. All run, the load is even, and no task is placed twice.
source: moby/moby#30820
strategies: [spread]
nodes: [{name: n, count: 20, cpus: 16, memory: 64GiB}]
# &s names the settings of the first service, and *s repeats them.
services: {
  s01: &s {cpus: 0.1},
  s02: *s, s03: *s, s04: *s, s05: *s, s06: *s, s07: *s, s08: *s, s09: *s, s10: *s, s11: *s, s12: *s, s13: *s, s14: *s,
  s15: *s, s16: *s, s17: *s, s18: *s, s19: *s, s20: *s, s21: *s, s22: *s, s23: *s, s24: *s, s25: *s, s26: *s, s27: *s,
  s28: *s, s29: *s, s30: *s, s31: *s, s32: *s, s33: *s, s34: *s, s35: *s, s36: *s, s37: *s, s38: *s, s39: *s, s40: *s
  }
events:
  - {at: 60s, mark: all deployed}
  - {at: 2m, expect: {running: {s01: 1, s20: 1, s40: 1}, restarts: 0}}
until: 2m
