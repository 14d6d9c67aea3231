# syntax=docker/dockerfile:1

# Go compiles for the target by itself, so another platform needs no emulator.
FROM --platform=$BUILDPLATFORM golang:1.27 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN --mount=type=cache,target=/go/pkg/mod go mod download
COPY . .
# The build context has the repository's references, but not its history. Without them, pass --build-arg REVISION=...
ARG REVISION
# "millrace version" shows this tag.
ARG VERSION
ARG TARGETARCH
ENV CGO_ENABLED=0 GOARCH=$TARGETARCH
RUN --mount=type=cache,target=/go/pkg/mod --mount=type=cache,target=/root/.cache/go-build \
    revision="${REVISION:-$(mkdir -p .git/objects .git/refs && git rev-parse --quiet --verify HEAD || true)}" && \
    identity=github.com/millrace-go/millrace/cmd/app/internal/command && \
    go build -trimpath -buildvcs=false -o /image/bin/millrace \
      -ldflags="-s -w -X $identity.version=$VERSION -X $identity.revision=$revision" ./cmd/app && \
    ln -s bin/millrace /image/millrace

FROM build AS build-example
RUN --mount=type=cache,target=/go/pkg/mod --mount=type=cache,target=/root/.cache/go-build \
    go build -trimpath -buildvcs=false -ldflags="-s -w" -o /service ./examples/service

# The example consumer: docker build --target example .
FROM scratch AS example
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build-example /service /service
USER 65532:65532
ENTRYPOINT ["/service"]

# Nothing but the binary with its time zones, the certificate authorities for TLS, and a static wget for the health check.
FROM scratch
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=busybox:musl /bin/wget /bin/wget
COPY --from=build /image/ /
ENV PATH=/bin
USER 65532:65532
ENTRYPOINT ["/millrace"]
CMD ["run"]
# "-Y off" keeps the request away from a proxy in http_proxy.
# Ready: it relays, and PostgreSQL and Kafka answer. Set MILLRACE_LISTEN=:8481 to serve other containers too.
HEALTHCHECK --interval=10s --timeout=5s --start-period=10s \
    CMD ["/bin/wget", "-Y", "off", "-q", "-O", "/dev/null", "http://127.0.0.1:8481/readyz"]
