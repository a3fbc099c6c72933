"""A log file, compressed and read again. The compressed bytes may differ between builds of a library."""

import io
import zlib

from .common import job, log


def summary(data: bytes, packed: bytes, unpacked: bytes) -> object:
    return len(data), zlib.crc32(data), unpacked == data, len(packed) < len(data) // 2


@job
def zip_archive(size: int) -> object:
    from zipfile import ZIP_DEFLATED, ZipFile

    data, file = log(size * 500), io.BytesIO()
    with ZipFile(file, "w", ZIP_DEFLATED) as archive:
        archive.writestr("orders.log", data)
    with ZipFile(file) as archive:
        return summary(data, file.getvalue(), archive.read("orders.log"))


@job
def tar_archives(size: int) -> object:
    import tarfile

    data, results = log(size * 45), []
    for mode in ("w:xz", "w:bz2"):
        file, member = io.BytesIO(), tarfile.TarInfo("orders.log")
        member.size = len(data)
        with tarfile.open(fileobj=file, mode=mode) as archive:
            archive.addfile(member, io.BytesIO(data))
        with tarfile.open(fileobj=io.BytesIO(file.getvalue())) as archive:
            results.append(summary(data, file.getvalue(), archive.extractfile("orders.log").read()))
    return results


@job
def zstandard(size: int) -> object:
    from zstandard import compress, decompress

    data = log(size * 600)
    return summary(data, packed := compress(data, 9), decompress(packed))


@job
def brotli(size: int) -> object:
    from brotli import compress, decompress

    data = log(size * 600)
    return summary(data, packed := compress(data, quality=6), decompress(packed))
