// Lets NumPy's functions take an array of 64-bit integers where they need indices or C's `long`.

// Only NumPy's core has the declarations that it needs.
#ifdef _MULTIARRAYMODULE

// Whether `type` is a signed integer of 32 bits that holds each of the 64-bit integers of `array`.
static int fits(PyArrayObject *array, PyArray_Descr *type) {
    if (PyArray_TYPE(array) != NPY_LONGLONG || !PyArray_ISNOTSWAPPED(array)) return 0;
    if (type->type_num != NPY_INT && type->type_num != NPY_LONG) return 0;
    PyArrayIterObject *items = (PyArrayIterObject *)PyArray_IterNew((PyObject *)array);
    if (!items) return 0;
    while (PyArray_ITER_NOTDONE(items)) {
        long long value;
        memcpy(&value, PyArray_ITER_DATA(items), sizeof value);
        if (value != (int)value) break;
        PyArray_ITER_NEXT(items);
    }
    int is_whole = !PyArray_ITER_NOTDONE(items);
    Py_DECREF(items);
    return is_whole;
}
#endif
