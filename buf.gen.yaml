# Generates the public API and the nodes' own calls. Storage records have their own template, buf.gen.storage.yaml.
# Everything runs offline:
#   go tool -modfile=tools.mod buf generate --template buf.gen.yaml --path proto/carillon/v1 --path proto/carillon/cluster
version: v2
inputs:
  - directory: .
    paths:
      - proto/carillon/v1
      - proto/carillon/cluster
plugins:
  - local: ["go", "tool", "-modfile=tools.mod", "protoc-gen-go"]
    out: proto
    opt: paths=source_relative
  - local: ["go", "tool", "-modfile=tools.mod", "protoc-gen-connect-go"]
    out: proto
    opt: paths=source_relative
  - local: ["go", "tool", "-modfile=tools.mod", "protoc-gen-go-vtproto"]
    out: proto
    opt:
      - paths=source_relative
      - features=marshal+unmarshal+size
