x-base: &base
  image: redis
  environment: &env {A: 1, B: ~}
x-more: &more {init: true}
services:
  a: {<<: [*base, *more], image: other}
  b:
    <<: *base
    environment: {<<: *env, B: 010}
    command:
      - |
        more
        lines
      - >-
        folded
        text
