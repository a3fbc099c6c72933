//! The extension module `_skep_descriptors`: duplicates descriptors, which the C library cannot.
//!
//! An entry of that library's table is a pointer to an open file, and its methods. A duplicate is a second entry with the
//! same pointer, so all native code can use it. Both get a copy of the methods, whose `free` counts the entries.
//! The layouts are those of wasi-sdk 33.

const extension = @import("extension.zig");
const Object = opaque {};
const Methods = extern struct { free: *const fn (*anyopaque) callconv(.c) void, others: [23]usize };
const Entry = extern struct { file: *anyopaque, methods: *const Methods };
const Shared = extern struct { methods: Methods, original: Entry, count: usize, next: ?*Shared };

extern fn PyArg_ParseTuple(*Object, [*:0]const u8, ...) c_int;
extern fn PyErr_NoMemory() ?*Object;
extern fn PyErr_SetFromErrno(*Object) ?*Object;
extern fn Py_BuildValue([*:0]const u8, ...) ?*Object;
extern fn descriptor_table_get_ref(c_int) ?*Entry;
extern fn descriptor_table_insert(Entry) c_int;
extern fn descriptor_table_renumber(c_int, c_int) c_int;
extern fn fcntl(c_int, c_int, ...) c_int;
extern fn free(*Shared) void;
extern fn malloc(usize) ?*Shared;
extern var PyExc_OSError: *Object;

const F_GETFL = 3;

/// The list of the open files that have been duplicated.
var newest: ?*Shared = null;

fn release(file: *anyopaque) callconv(.c) void {
    var link = &newest;
    while (link.*.?.original.file != file) link = &link.*.?.next;
    const shared = link.*.?;
    shared.count -= 1;
    if (shared.count > 0) return;
    link.* = shared.next;
    shared.original.methods.free(file);
    free(shared);
}

/// `dup(fd) -> int`
fn dup(_: *Object, args: *Object) callconv(.c) ?*Object {
    var fd: c_int = 0;
    if (PyArg_ParseTuple(args, "i", &fd) == 0) return null;
    const entry = descriptor_table_get_ref(fd) orelse return result(-1);
    if (entry.methods.free != &release) {
        const shared = malloc(@sizeOf(Shared)) orelse return PyErr_NoMemory();
        shared.* = .{ .methods = entry.methods.*, .original = entry.*, .count = 1, .next = newest };
        shared.methods.free = &release;
        entry.methods = &shared.methods;
        newest = shared;
    }
    // An insertion that fails calls `free`.
    @as(*Shared, @constCast(@fieldParentPtr("methods", entry.methods))).count += 1;
    return result(descriptor_table_insert(entry.*));
}

/// `renumber(fd, target)` closes `target`, which must be open, and gives `fd` its number.
fn renumber(_: *Object, args: *Object) callconv(.c) ?*Object {
    var fds: [2]c_int = undefined;
    if (PyArg_ParseTuple(args, "ii", &fds[0], &fds[1]) == 0) return null;
    return result(descriptor_table_renumber(fds[0], fds[1]));
}

/// `identity(fd) -> int` is the same for duplicates, and 0 if `fd` is closed.
fn identity(_: *Object, args: *Object) callconv(.c) ?*Object {
    var fd: c_int = 0;
    if (PyArg_ParseTuple(args, "i", &fd) == 0) return null;
    return Py_BuildValue("k", if (descriptor_table_get_ref(fd)) |entry| @intFromPtr(entry.file) else @as(usize, 0));
}

/// `flags(fd) -> int` includes the access mode.
fn flags(_: *Object, args: *Object) callconv(.c) ?*Object {
    var fd: c_int = 0;
    return if (PyArg_ParseTuple(args, "i", &fd) == 0) null else result(fcntl(fd, F_GETFL));
}

fn result(value: c_int) ?*Object {
    return if (value == -1) PyErr_SetFromErrno(PyExc_OSError) else Py_BuildValue("i", value);
}

var methods = [_]extension.Method{
    .{ .name = "dup", .call = &dup },
    .{ .name = "flags", .call = &flags },
    .{ .name = "identity", .call = &identity },
    .{ .name = "renumber", .call = &renumber },
    .{},
};
var module = extension.Module{ .name = "_skep_descriptors", .methods = &methods };

export fn PyInit__skep_descriptors() ?*anyopaque {
    return extension.PyModuleDef_Init(&module);
}
