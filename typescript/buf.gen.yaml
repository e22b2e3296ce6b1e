# Generates src/gen from the public API; `npm run generate` runs it. The code is not kept in git: it is made whenever the
# package is built, so that it cannot be older than the .proto files.
version: v2
clean: true
inputs:
  - directory: ..
    paths:
      - ../proto/carillon/v1
plugins:
  - local: protoc-gen-es
    out: src/gen
    include_imports: true
    opt:
      - target=ts
      - import_extension=js
