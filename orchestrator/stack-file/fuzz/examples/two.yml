services:
  web: {image: a, ports: ['80:80', '81:81'], environment: [A=1], command: [a], logging: {driver: x}}
#over
services:
  web: {ports: !override ['82:82'], environment: {A: !reset null}, command: [b], logging: {driver: y}}
