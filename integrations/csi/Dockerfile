# In the root of the repository: docker build -f integrations/csi/Dockerfile -t sheep-csi .
FROM golang:1.26 AS build
WORKDIR /src
COPY . .
ENV CGO_ENABLED=0
RUN go build -trimpath -o /out/ ./cmd/sheep ./cmd/sheep-nbd && \
    go build -C integrations/csi -trimpath -o /out/sheep-csi

# Debian 12's mkfs enables no feature that Linux 5.14 lacks.
FROM debian:12-slim
RUN apt-get update && \
    apt-get install -y --no-install-recommends e2fsprogs xfsprogs mount && \
    rm -rf /var/lib/apt/lists/*
COPY --from=build /out/ /usr/bin/
ENTRYPOINT ["sheep-csi"]
