"""A warehouse with or without a catalog, as the nodes are configured for it and as pyiceberg reads it."""

import itertools
import os

import pyarrow.fs
import pyarrow.parquet
from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.exceptions import NoSuchNamespaceError, NoSuchTableError
from pyiceberg.table import StaticTable

from ottla_compat.tables import servers

LAKE_KINDS = ["directory", "s3", "catalog-directory", "catalog-s3"]

_serials = itertools.count(1)


class Lake:
    """An empty warehouse with its own namespace. It is at `s3_url`, or without one in `directory`."""

    def __init__(self, directory, s3_url=None, catalog_url=None):
        self.s3_url = s3_url
        self.catalog_url = catalog_url
        self.namespace = f"lake{next(_serials)}"
        self._properties = {"py-io-impl": "pyiceberg.io.pyarrow.PyArrowFileIO"}

        if s3_url:
            self.warehouse = f"s3://{servers.BUCKET}/tables"
            self._properties["s3.endpoint"] = s3_url
            self._properties["s3.region"] = servers.REGION
            self._properties["s3.access-key-id"] = servers.ACCESS_KEY_ID
            self._properties["s3.secret-access-key"] = servers.SECRET_ACCESS_KEY
            self._file_system = pyarrow.fs.S3FileSystem(
                endpoint_override=s3_url,
                region=servers.REGION,
                access_key=servers.ACCESS_KEY_ID,
                secret_key=servers.SECRET_ACCESS_KEY,
            )
        else:
            self.warehouse = f"file://{directory}/warehouse"
            self._file_system = pyarrow.fs.LocalFileSystem()
            os.mkdir(_path(self.warehouse))

        self.catalog = RestCatalog("judge", uri=catalog_url, **self._properties) if catalog_url else None

    def configs(self, proxy_url=None):
        """Returns the configs of a node. With a `proxy_url`, the node commits through that proxy."""
        configs = {"ottla.iceberg.namespace": self.namespace, "ottla.iceberg.warehouse.url": self.warehouse}

        endpoint = self.s3_url
        if self.catalog:
            configs["ottla.iceberg.catalog.url"] = proxy_url or self.catalog_url
        elif proxy_url:
            endpoint = proxy_url

        if self.s3_url:
            configs["ottla.iceberg.warehouse.url"] += f"?endpoint={endpoint}&region={servers.REGION}"
        return configs

    def location(self, topic):
        return f"{self.warehouse}/{self.namespace}/{topic}"

    def load(self, topic):
        """Returns pyiceberg's table."""
        if self.catalog:
            return self.catalog.load_table((self.namespace, topic))
        return StaticTable.from_metadata(self.location(topic), self._properties)

    def row_count(self, topic):
        """Returns the number of rows that the current snapshot states, or 0 if there is none."""
        try:
            snapshot = self.load(topic).current_snapshot()
        except (FileNotFoundError, NoSuchNamespaceError, NoSuchTableError):
            return 0
        return int(snapshot.summary["total-records"]) if snapshot else 0

    def rows(self, topic, **scan_options):
        """Returns the rows that pyiceberg reads, by partition and offset."""
        return in_log_order(self.load(topic).scan(**scan_options).to_arrow().to_pylist())

    def data_files(self, topic):
        """Returns the manifests' entries about the current data files, as pyiceberg's `DataFile`s."""
        return [task.file for task in self.load(topic).scan().plan_files()]

    def read_parquet(self, url):
        """Returns the Arrow table of one data file."""
        return pyarrow.parquet.ParquetFile(_path(url), filesystem=self._file_system).read()

    def file_sizes(self, topic):
        """Returns the size of each file in the table's location, by its URL."""
        scheme = self.warehouse.partition("://")[0]
        selector = pyarrow.fs.FileSelector(_path(self.location(topic)), recursive=True)
        found = self._file_system.get_file_info(selector)
        return {f"{scheme}://{info.path}": info.size for info in found if info.is_file}


def in_log_order(rows):
    return sorted(rows, key=lambda row: (row["kafka_partition"], row["kafka_offset"]))


def _path(url):
    return url.partition("://")[2]
