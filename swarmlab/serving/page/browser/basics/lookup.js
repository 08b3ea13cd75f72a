// Look-ups whose result is never missing.

/**
 * Return the value of a key. If the map has none, store the result of `create` first.
 * @template Key, Value
 * @param {Map<Key, Value>} map
 * @param {Key} key
 * @param {() => NoInfer<Value>} create
 * @returns {Value}
 */
export function getOrCreate(map, key, create) {
  let value = map.get(key);
  if (value === undefined) {
    value = create();
    map.set(key, value);
  }
  return value;
}

/**
 * Return a value that can be missing only through a bug of the page, and throw if it is.
 * @template Value
 * @param {Value | null | undefined} value
 * @returns {Value}
 */
export function required(value) {
  if (value === undefined || value === null) throw new Error("a required value is missing");
  return value;
}

/**
 * Return the index of the last item that passes a test, or -1. All items that pass come before the others.
 * @template Item
 * @param {readonly Item[]} items
 * @param {(item: Item) => boolean} passes
 */
export function bisect(items, passes) {
  let low = 0;
  let high = items.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (passes(required(items[middle]))) low = middle + 1;
    else high = middle;
  }
  return low - 1;
}
