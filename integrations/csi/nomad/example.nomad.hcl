job "example" {
  group "example" {
    volume "data" {
      type            = "csi"
      source          = "data"
      access_mode     = "single-node-writer"
      attachment_mode = "file-system"
    }

    task "shell" {
      driver = "docker"

      config {
        image = "debian:12-slim"
        args  = ["sh", "-c", "date >>/data/starts; cat /data/starts; exec sleep infinity"]
      }

      volume_mount {
        volume      = "data"
        destination = "/data"
      }
    }
  }
}
