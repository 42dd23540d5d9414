"""An OpenStack Cinder driver for Sheepdog. See docs/integrate/openstack.md."""

VERSION = "1.1.0"
