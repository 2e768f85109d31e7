# The globals of a Lua script in Redis, for selene.
base: lua51
globals:
  ARGV: {any: true}
  KEYS: {any: true}
  cjson: {any: true}
  cmsgpack: {any: true}
  redis: {any: true}
  struct: {any: true}
