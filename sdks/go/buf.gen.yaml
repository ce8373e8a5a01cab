version: v2
managed:
  enabled: true
  override:
    - file_option: go_package
      value: dwell.example/dwell/dwellv1
inputs:
  - directory: ../../proto
    paths: [../../proto/dwell/v1]
plugins:
  - local: [go, tool, protoc-gen-go]
    out: dwellv1
    opt: module=dwell.example/dwell/dwellv1
  - local: [go, tool, protoc-gen-go-grpc]
    out: dwellv1
    opt: module=dwell.example/dwell/dwellv1
  # Do not enable `clean`, which would empty this directory.
  - local: [go, run, ./internal/settingsgen]
    out: .
