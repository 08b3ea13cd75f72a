services:
  encoder: {image: video/encoder, deploy: {replicas: 3}}
