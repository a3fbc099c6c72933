/* `_skep_sqlite`: tells redirect.py where this SQLite's functions are, and lets a thread wait outside it. */

#include <Python.h>
#include <sqlite3.h>
#include <time.h>

/* SQLite's `localtime` agrees with Python's. */
struct tm *skep_localtime(const time_t *time, struct tm *out) {
  PyGILState_STATE gil = PyGILState_Ensure();
  PyObject *module = PyImport_ImportModule("time");
  PyObject *parts = module ? PyObject_CallMethod(module, "localtime", "L", (long long)*time) : NULL;
  int is_known =
      parts && PyArg_ParseTuple(parts, "iiiiiiiii", &out->tm_year, &out->tm_mon, &out->tm_mday, &out->tm_hour,
                                &out->tm_min, &out->tm_sec, &out->tm_wday, &out->tm_yday, &out->tm_isdst);
  out->tm_year -= 1900, out->tm_mon -= 1;
  Py_XDECREF(module), Py_XDECREF(parts);
  PyErr_Clear();
  PyGILState_Release(gil);
  return is_known ? out : NULL;
}

/* vfs.c */
double skep_defer_waits(int defers);

static PyObject *defer_waits(PyObject *module, PyObject *defers) {
  (void)module;
  return PyFloat_FromDouble(skep_defer_waits(PyLong_AsInt(defers)));
}

static int add_functions(PyObject *module) {
  int status = PyModule_AddStringConstant(module, "version", SQLITE_VERSION);
#define F(name) status |= PyModule_AddIntConstant(module, #name, (long)name);
#include "functions.h"
  return status;
}

static PyModuleDef_Slot slots[] = {{Py_mod_exec, add_functions}, {0}};
static PyMethodDef methods[] = {{"defer_waits", defer_waits, METH_O, NULL}, {0}};
static PyModuleDef definition = {PyModuleDef_HEAD_INIT, "_skep_sqlite", .m_methods = methods, .m_slots = slots};

PyMODINIT_FUNC PyInit__skep_sqlite(void) { return PyModuleDef_Init(&definition); }
