# Build from the repository's root:
#   docker build -f deploy/Dockerfile --build-arg VERSION="$(packaging/version)" -t carillon:local .

FROM --platform=$BUILDPLATFORM golang:1.27 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
# Without VERSION, the binary reports the version of the source but no commit, because .git is not copied.
ARG TARGETOS TARGETARCH VERSION=""
RUN CGO_ENABLED=0 GOOS=$TARGETOS GOARCH=$TARGETARCH go build -trimpath \
      -ldflags "-X github.com/carillon-scheduler/carillon/node.Version=$VERSION" -o /out/usr/local/bin/carillon . \
 && install -D -m 644 /etc/ssl/certs/ca-certificates.crt /out/etc/ssl/certs/ca-certificates.crt \
 && install -D -m 644 LICENSE /out/usr/share/doc/carillon/LICENSE \
 && install -d -m 1777 /out/tmp \
 && install -d /out/var/lib /data \
 && echo 'carillon:x:65532:65532::/var/lib/carillon:/sbin/nologin' > /out/etc/passwd \
 && echo 'carillon:x:65532:' > /out/etc/group

# The binary is static and has its own time zone data. The authorities verify OpenID Connect providers, S3 and webhooks.
FROM scratch
COPY --from=build /out/ /
COPY --from=build --chown=65532:65532 /data /var/lib/carillon
USER 65532:65532
WORKDIR /var/lib/carillon
VOLUME /var/lib/carillon
EXPOSE 7070
ENV PATH=/usr/local/bin
ENTRYPOINT ["carillon"]
# The node refuses this address until it is given TLS and an admin token, or CARILLON_INSECURE=true.
CMD ["serve", "--data", "/var/lib/carillon/data", "--listen", "0.0.0.0:7070"]
