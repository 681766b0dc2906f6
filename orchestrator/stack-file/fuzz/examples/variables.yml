services:
  a: {image: "${A}$B${C:-d}${D-$E}${F:+g}${H+i}${J:-${K:-l}}$$m", hostname: "${N:?o}"}
