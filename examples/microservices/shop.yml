# Two pairs of services that call each other often. The commands stand for real programs.
x-service: &service
  image: busybox
  command: sleep 3600

services:
  web:
    <<: *service
    deploy:
      labels: {requests: 50, work_ms: 2, talks.cache: 500, talks.orders: 10}
  cache:
    <<: *service
    deploy:
      labels: {work_ms: 0.1}
  orders:
    <<: *service
    deploy:
      labels: {work_ms: 5, talks.db: 200}
  db:
    <<: *service
    deploy:
      labels: {work_ms: 0.5}
