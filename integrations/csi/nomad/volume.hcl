id           = "data"
name         = "data"
type         = "csi"
plugin_id    = "sheepdog"
capacity_min = "1GiB"

capability {
  access_mode     = "single-node-writer"
  attachment_mode = "file-system"
}

mount_options {
  fs_type     = "ext4"
  mount_flags = ["discard"]
}
