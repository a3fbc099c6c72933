// What the program has used. The host accounts for the task, and the engine for its heap and loop.

import { get } from "fermyon:spin/variables@2.0.0";
import { idleTime, measureHeap, memorySize } from "skep:usage";

import { refuse } from "../host/unsupported.js";
import { coded, requireType } from "./errors.js";

/** @typedef {{idle: number, active: number, utilization: number}} Utilization */

/** The host does not count these. Node.js also gives 0 where a system has no counter. */
const UNCOUNTED = `sharedMemorySize unsharedDataSize unsharedStackSize minorPageFault majorPageFault
  swappedOut fsRead fsWrite ipcSent ipcReceived signalsCount voluntaryContextSwitches
  involuntaryContextSwitches`.split(/\s+/);

/**
 * The figures of runtime/src/host/usage.rs.
 * @param {string} name the API that needs them
 * @returns {{cpu_nanos: number, instance_bytes: number, limit_bytes: number, free_bytes: number, load: number[]}}
 */
export function taskUsage(name) {
  try {
    return JSON.parse(get("skep:usage"));
  } catch (/** @type {any} */ error) {
    if (error.payload?.tag !== "invalid-name") throw error;
    return refuse(name, "it needs a node that is newer than 0.5.0");
  }
}

/** The host does not tell user time from system time. */
function cpuUsage(previous = { user: 0, system: 0 }) {
  previous ||= { user: 0, system: 0 };
  requireType(previous, "prevValue", "object");
  for (const key of /** @type {const} */ (["user", "system"])) {
    requireType(previous[key], `prevValue.${key}`, "number");
    if (previous[key] >= 0 && previous[key] <= Number.MAX_SAFE_INTEGER) continue;
    const message = `The property 'prevValue.${key}' is invalid. Received ${previous[key]}`;
    throw coded("ERR_INVALID_ARG_VALUE", message, RangeError);
  }
  const user = Math.floor(taskUsage("process.cpuUsage").cpu_nanos / 1000);
  return { user: user - previous.user, system: 0 - previous.system };
}

function heap() {
  const [[allocated, buffers, realms], size] = [measureHeap(), memorySize()];
  return { size, total: size - buffers, used: allocated - buffers, allocated, buffers, realms };
}

function memoryUsage() {
  const { size, total, used, buffers } = heap();
  return { rss: size, heapTotal: total, heapUsed: used, external: buffers, arrayBuffers: buffers };
}
memoryUsage.rss = memorySize;

export const ofProcess = {
  cpuUsage,
  memoryUsage,
  availableMemory: () => taskUsage("process.availableMemory").free_bytes,
  constrainedMemory() {
    try {
      return taskUsage("process.constrainedMemory").limit_bytes;
    } catch {
      // Node's value for an unknown limit.
      return 0;
    }
  },
  resourceUsage() {
    const usage = taskUsage("process.resourceUsage");
    return {
      userCPUTime: Math.floor(usage.cpu_nanos / 1000),
      systemCPUTime: 0,
      maxRSS: Math.ceil(usage.instance_bytes / 1024),
      ...Object.fromEntries(UNCOUNTED.map((name) => [name, 0])),
    };
  },
};

export const ofV8 = {
  getHeapStatistics() {
    const usage = taskUsage("v8.getHeapStatistics");
    const { size, total, used, allocated, buffers, realms } = heap();
    return {
      total_heap_size: total,
      total_heap_size_executable: 0,
      total_physical_size: total,
      total_available_size: total - used + usage.free_bytes,
      used_heap_size: used,
      heap_size_limit: usage.limit_bytes,
      malloced_memory: allocated,
      peak_malloced_memory: size,
      does_zap_garbage: 0,
      number_of_native_contexts: realms,
      number_of_detached_contexts: 0,
      total_global_handles_size: 0,
      used_global_handles_size: 0,
      external_memory: buffers,
    };
  },
  /** QuickJS has no generations, so all objects count as old. */
  getHeapSpaceStatistics() {
    const { total, used } = heap();
    return [
      {
        space_name: "old_space",
        space_size: total,
        space_used_size: used,
        space_available_size: total - used,
        physical_space_size: total,
      },
    ];
  },
};

/** The lines of `/proc/self/status` from which metrics libraries read the memory on Linux. */
export const processStatus = () =>
  ["VmPeak", "VmSize", "VmHWM", "VmRSS", "VmData"]
    .map((name) => `${name}:\t${memorySize() / 1024} kB\n`)
    .join("");

/**
 * Since the start, since `first`, or from `second` to `first`.
 * @param {Utilization} [first] @param {Utilization} [second] @returns {Utilization}
 */
export function eventLoopUtilization(first, second) {
  const now = { idle: idleTime(), active: performance.now() - idleTime() };
  const [end, start] = first && second ? [first, second] : [now, first];
  const [idle, active] = [end.idle - (start?.idle ?? 0), end.active - (start?.active ?? 0)];
  return { idle, active, utilization: active / (idle + active) };
}
