version: v2
clean: true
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
